import pytest

from pgha.messages.errors import Usage
from pgha.settings.grow_plan import grow_edits
from pgha.settings.load import parse
from pgha.settings.new_file import read_hosts

ONE = "MODE=ha\nMASTER_NODE=db1\nSTANDBY_NODE=\n"
THREE = f"{ONE}STANDBY_NODE=db2\nWITNESS_NODE=db3\n"


def grow_lines(text, hosts):
    found = grow_edits(parse(text, source="-", environ={}), read_hosts(hosts.split()))
    lines = [f"{name}={value}" for name, value in found.items()]
    parse("\n".join((text, *lines)), source="-", environ={})
    return " ".join(lines)


@pytest.mark.parametrize(
    ("text", "hosts", "expected"),
    [
        (ONE, "db2", "STANDBY_NODE=db2"),
        (ONE, "db2 ops@db3", "STANDBY_NODE=db2 WITNESS_NODE=db3 WITNESS_SSH=ops@db3"),
        (f"{ONE}STANDBY_NODE=db2", "db3", "WITNESS_NODE=db3"),
        (THREE, "db4 db5", "STANDBY_2_NODE=db4 STANDBY_3_NODE=db5"),
        (f"{ONE}STANDBY_SSH=former", "db2", "STANDBY_NODE=db2 STANDBY_SSH=db2"),
        (f"{ONE}PUBLISH=eth0", "db2", "STANDBY_NODE=db2"),
        (f"{ONE}PUBLISH=10.1.0.1", "db2", "STANDBY_NODE=db2 PUBLISH=10.1.0.1,10.1.0.1"),
        (f"{THREE}PUBLISH=a,b,c", "db4", "STANDBY_2_NODE=db4 PUBLISH=a,b,a,c"),
        (
            ONE,
            "10.1.0.2 10.1.0.3",
            "STANDBY_NODE=node-1 STANDBY_SSH=10.1.0.2 WITNESS_NODE=node-2 WITNESS_SSH=10.1.0.3",
        ),
    ],
)
def test_new_hosts_get_standbys_and_one_witness(text, hosts, expected):
    assert grow_lines(text, hosts) == expected


def test_eight_nodes_and_a_witness_without_a_standby_are_refused():
    with pytest.raises(Usage, match="Too many"):
        grow_lines(THREE, "a b c d e")
    with pytest.raises(Usage) as error:
        grow_lines(f"{ONE}WITNESS_NODE=db3", "")
    assert "a witness needs a standby" in error.value.details[0]
