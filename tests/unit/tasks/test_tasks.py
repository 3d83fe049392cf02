"""The tasks' flags and parsing in Invoke, name and password input, and the lookup of env/."""

from __future__ import annotations

import io
from pathlib import Path

import pytest
from invoke.collection import Collection
from invoke.context import Context
from invoke.exceptions import Exit, ParseError
from invoke.parser import Parser
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext
from invoke.tasks import task

from pgha.messages.errors import Usage
from pgha.tasks import namespace
from pgha.tasks.arguments import pgha_task_name
from pgha.tasks.invocation import Invocation
from pgha.tasks.passwords import MAX_BYTES, read_password, validate_name
from pgha.tasks.session import find_project_root
from pgha.tasks.task import ClusterTask, cluster_task
from pgha.tasks.usage import WrongUsage

NAMES = tuple(sorted(namespace.task_names))
# The commands that change a cluster: those with --dry-run or --yes, except `import-env` and `new`.
CHANGING = tuple(
    name
    for name in NAMES
    if {"dry_run", "yes"} & {each.name for each in namespace[name].get_arguments()}
    and name not in ("import-env", "new", "recover-env")
)


def flags_of(name: str) -> set[str]:
    context = next(c for c in namespace.to_contexts() if c.name == name)
    return set(context.flag_names())


def parse_all(*argv: str, of: Collection = namespace) -> list[ParserContext]:
    """Parse a command line with Invoke's parser.

    The first context has Invoke's global flags.
    """
    initial = ParserContext(
        args=[
            Argument(names=("config", "f")),
            Argument(names=("help", "h"), optional=True),
            Argument(names=("dry", "R"), kind=bool, default=False),
            Argument(names=("no-dedupe",), kind=bool, default=False),
        ]
    )
    return list(Parser(of.to_contexts(), initial).parse_argv(list(argv)))


def parse(*argv: str) -> list[ParserContext]:
    return parse_all(*argv)[1:]


def third_party_collection() -> Collection:
    """Return a third-party collection with pgha's collection mounted as `db`."""

    @task
    def mine(c: Context) -> None: ...

    root = Collection(mine)
    root.add_collection(namespace, name="db")
    return root


def value(context: ParserContext, flag: str) -> object:
    found: object = context.args[flag].value
    return found


def test_released_commands_exist_and_the_mutating_ones_have_a_dry_run() -> None:
    looking = "status doctor history backups certificates dsn import-env"
    changing = (
        "apply backup build failback failover init passwords recovery restart restore start stop "
        "units user.create user.delete user.password user.passwords"
    )
    assert set(looking.split()) <= set(NAMES)
    assert set(changing.split()) <= set(CHANGING)


@pytest.mark.parametrize("name", CHANGING)
def test_every_mutating_command_has_the_shared_flags(name: str) -> None:
    assert {"-e", "--env", "--dry-run", "-y", "--yes", "--json"} <= flags_of(name)


def test_status_has_neither_a_dry_run_nor_yes() -> None:
    assert flags_of("status") == {"-e", "--env", "--json", "--watch", "--strict"}


def test_history_has_neither_a_dry_run_nor_yes() -> None:
    for command in ("history", "doctor"):
        assert flags_of(command) == {"-e", "--env", "--json"}


def test_import_env_has_no_env_flag() -> None:
    ours = {"--file", "--into", "--single", "-f", "--force", "--dry-run", "--yes", "--json"}
    assert flags_of("import-env") == {*ours, "-y", "--show-commands"}


@pytest.mark.parametrize("name", NAMES)
def test_only_c_e_f_and_y_are_short_flags(name: str) -> None:
    assert {f for f in flags_of(name) if not f.startswith("--")} <= {"-c", "-e", "-f", "-y"}


@pytest.mark.parametrize("name", ["init", "failover", "failback", "recovery"])
def test_force_has_its_short_flag(name: str) -> None:
    assert {"-f", "--force"} <= flags_of(name)


@pytest.mark.parametrize("name", NAMES)
def test_each_command_summary_is_one_sentence_of_at_most_62_characters(name: str) -> None:
    task = namespace[name]
    assert isinstance(task, ClusterTask)
    first = (task.__doc__ or "").splitlines()[0]
    assert first.endswith(".")
    assert len(first) <= 62


@pytest.mark.parametrize("name", NAMES)
def test_help_explains_every_flag_also_when_it_is_read_twice(name: str) -> None:
    for _ in range(2):
        context = next(c for c in namespace.to_contexts() if c.name == name)
        assert [flag for flag, text in context.help_tuples() if not text] == []


# Parsing


def test_unknown_flag_is_a_usage_error_that_suggests_the_help() -> None:
    with pytest.raises(WrongUsage) as wrong:
        parse("failover", "--bogus")
    assert isinstance(wrong.value, ParseError)
    assert isinstance(wrong.value, Exit)
    assert (wrong.value.code, wrong.value.next) == (2, "inv --help failover")


def test_missing_file_argument_is_a_usage_error() -> None:
    with pytest.raises(WrongUsage, match=r"import-env needs FILE\."):
        parse("import-env", "--dry-run")


def test_parse_error_of_user_commands_quotes_no_possible_password() -> None:
    with pytest.raises(WrongUsage) as wrong:
        parse("user.create", "bob", "hunter2", "hunter3")
    assert "hunter" not in str(wrong.value)


def test_third_party_tasks_keep_invokes_own_parse_errors() -> None:
    other = Parser([ParserContext("theirs")])
    with pytest.raises(ParseError) as error:
        other.parse_argv(["theirs", "--bogus"])
    assert not isinstance(error.value, WrongUsage)


def test_a_password_may_follow_the_name_without_a_flag() -> None:
    (context,) = parse("user.create", "-e", "prod", "bob", "hunter2", "--yes")
    assert [value(context, f) for f in ("name", "password", "env", "yes")] == [
        "bob",
        "hunter2",
        "prod",
        True,
    ]


@pytest.mark.parametrize(
    ("argv", "flag"),
    [
        (("user.create", "bob", "-e", "prod", "-e", "prod"), "-e"),
        (("user.create", "bob", "hunter2", "--password", "hunter3"), "--password"),
        (("user.delete", "bob", "--name", "alice"), "--name"),
        (("status", "--env=prod", "-e", "prod"), "-e"),
        (("failover", "--to", "node-1", "--to", "node-1"), "--to"),
        (("import-env", "env.sh", "--file", "env.sh"), "--file"),
    ],
)
def test_flag_given_twice_is_a_usage_error(argv: tuple[str, ...], flag: str) -> None:
    with pytest.raises(WrongUsage, match=f"{argv[0]} accepts {flag} only once") as wrong:
        parse(*argv)
    assert (wrong.value.code, wrong.value.next) == (2, f"inv --help {argv[0]}")
    assert "hunter" not in str(wrong.value)


def test_chained_commands_may_each_use_the_same_flag() -> None:
    first, second = parse("failover", "-e", "a", "--to", "x", "status", "-e", "a")
    assert (value(first, "env"), value(second, "env")) == ("a", "a")


def test_extra_positional_argument_is_a_usage_error() -> None:
    for name in ("failover", "start", "recovery"):
        with pytest.raises(WrongUsage):
            parse(name, "node-1")
    with pytest.raises(WrongUsage):
        parse("user.delete", "bob", "alice")


def test_short_flags_after_the_command_belong_to_pgha_not_invoke() -> None:
    (context,) = parse("init", "-f", "-e", "prod")
    assert (value(context, "force"), value(context, "env")) == (True, "prod")
    assert pgha_task_name(context) == "init"


def test_unsupported_f_flag_is_not_taken_as_invokes_config_flag() -> None:
    with pytest.raises(WrongUsage, match="--config is a global flag and must come before start"):
        parse("start", "-f", "file.yaml")


@pytest.mark.parametrize(
    "argv",
    [
        ("init", "status"),
        ("init", "-e", "a", "status", "-e", "b"),
        ("init", "-e", "default", "status"),
        ("import-env", "etc/env.sh", "init", "-e", "prod"),
    ],
)
def test_chained_commands_with_unambiguous_environments_are_accepted(
    argv: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PGHA_ENV", raising=False)
    assert len(parse(*argv)) == 2


@pytest.mark.parametrize("argv", [("init", "status", "-e", "prod"), ("init", "-e", "x", "status")])
def test_chained_commands_are_refused_if_only_one_has_an_env_flag(
    argv: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PGHA_ENV", raising=False)
    with pytest.raises(WrongUsage, match="Each command needs its own -e"):
        parse(*argv)


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("init status -e prod", " init -e prod status -e prod"),
        ("failover --dry-run status -e prod", "add -e prod after `failover`"),
        ("status failover --dry-run -e prod", "add -e prod after `status`"),
        ("drill --only kill restore --dry-run -e prod", "add -e prod after `drill`"),
        ("user.create bob secret status -e prod", "add -e prod after `user.create`"),
        ("status -e prod stop -e test start", "add -e NAME after `start`"),
    ],
)
def test_advice_for_a_missing_env_flag_drops_no_other_word(line, advice, monkeypatch):
    monkeypatch.delenv("PGHA_ENV", raising=False)
    with pytest.raises(WrongUsage) as refusal:
        parse(*line.split())
    assert str(refusal.value).endswith(advice)


def test_chained_command_may_omit_the_env_flag_if_pgha_env_matches(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PGHA_ENV", "prod")
    assert len(parse("init", "status", "-e", "prod")) == 2


def test_command_given_twice_runs_twice() -> None:
    core, *commands = parse_all("status", "failover", "status")
    assert [each.name for each in commands] == ["status", "failover", "status"]
    assert core.args["no-dedupe"].value
    # Without a repeated command, Invoke's deduplication stays on.
    assert not parse_all("status", "failover")[0].args["no-dedupe"].value


def test_command_given_twice_alongside_third_party_tasks_is_a_usage_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    argv = ("db.status", "mine", "db.build", "db.status")
    with pytest.raises(WrongUsage, match=r"`db\.status` was given twice") as wrong:
        parse_all(*argv, of=third_party_collection())
    assert (wrong.value.code, wrong.value.next) == (2, "inv --no-dedupe …")
    monkeypatch.setattr("sys.argv", ["inv", "--no-dedupe", *argv])
    assert len(parse_all(*argv, of=third_party_collection())) == 5


def test_suggested_commands_use_the_mounted_name_under_a_third_party_task(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("pgha.tasks.invocation._mounted_as", {})
    parse_all("mine", of=third_party_collection())
    invocation = Invocation.of("import-env", {})
    assert invocation.typed("inv build") == "inv db.build"
    assert invocation.again() == "inv db.import-env"


def test_every_suggested_command_gets_the_env_flag_if_it_accepts_one() -> None:
    invocation = Invocation("status", {"env": "prod"})
    for name in namespace.task_names:
        env = " -e prod" if "--env" in flags_of(name) else ""
        assert invocation.typed(f"inv {name}") == f"inv {name}{env}"


def test_collection_can_be_mounted_under_any_name_next_to_other_tasks() -> None:
    root = third_party_collection()
    assert "db.user.create" in root.task_names
    assert {c.name for c in root.to_contexts() if pgha_task_name(c)} == {f"db.{n}" for n in NAMES}


# Names and passwords


@pytest.mark.parametrize("name", ["--help", "-e", "-", ""])
def test_a_name_that_is_a_flag_or_empty_is_wrong_usage(name: str) -> None:
    with pytest.raises(Usage):
        validate_name(name)


@pytest.mark.parametrize("name", ["bob", "o'brien", 'a "b"', "жанна", "a b", "x-y"])
def test_valid_names_are_returned_unchanged(name: str) -> None:
    assert validate_name(name) == name


@pytest.mark.parametrize(
    ("content", "password"),
    [
        (b"secret\n", "secret"),
        (b"secret", "secret"),
        (b"secret\n\n", "secret"),
        (b"secret\r\n\r\n", "secret"),
        (b"secret\r", "secret"),
        (b"two\nlines\n", "two\nlines"),
        (b" two words \n", " two words "),
        ("пароль\n".encode(), "пароль"),
    ],
)
def test_trailing_newlines_are_stripped_from_a_password_file(
    content: bytes, password: str, tmp_path: Path
) -> None:
    file = tmp_path / "password"
    file.write_bytes(content)
    assert read_password(None, str(file), dry_run=False).reveal() == password


@pytest.mark.parametrize("content", [b"", b"\n", b"\xff\xfe", b"a\0b", b"x" * (MAX_BYTES + 1)])
def test_a_password_file_without_a_usable_password_is_wrong_usage(
    content: bytes, tmp_path: Path
) -> None:
    file = tmp_path / "password"
    file.write_bytes(content)
    with pytest.raises(Usage):
        read_password(None, str(file), dry_run=False)


def test_a_password_file_that_cannot_be_read_is_wrong_usage(tmp_path: Path) -> None:
    with pytest.raises(Usage, match="No such file"):
        read_password(None, str(tmp_path / "nowhere"), dry_run=False)
    with pytest.raises(Usage, match="directory"):
        read_password(None, str(tmp_path), dry_run=False)


def test_empty_or_duplicate_password_is_a_usage_error() -> None:
    with pytest.raises(Usage, match="empty"):
        read_password("", None, dry_run=False)
    with pytest.raises(Usage, match="twice"):
        read_password("a", "b", dry_run=False)


def test_missing_password_without_a_terminal_is_a_usage_error_not_a_hang(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    with pytest.raises(Usage, match="no terminal"):
        read_password(None, None, dry_run=False)


def test_a_dry_run_asks_for_no_password() -> None:
    assert read_password(None, None, dry_run=True)


# Finding env/


def test_env_directory_is_searched_in_the_cwd_then_next_to_the_tasks_file(tmp_path: Path) -> None:
    below = tmp_path / "below"
    below.mkdir()
    assert find_project_root(None, below, str(tmp_path)) == below
    (tmp_path / "env").mkdir()
    assert find_project_root(None, below, str(tmp_path)) == tmp_path
    assert find_project_root("prod", below, str(tmp_path)) == tmp_path
    assert find_project_root("./prod.env", below, str(tmp_path)) == below
    (below / "prod.env").touch()
    assert find_project_root("prod.env", below, str(tmp_path)) == below
    (below / "env").mkdir()  # Without env files, it could be a virtual environment.
    assert find_project_root(None, below, str(tmp_path)) == tmp_path
    (below / "env" / "own.env").touch()
    assert find_project_root(None, below, str(tmp_path)) == below


def test_path_in_the_cwd_named_like_an_environment_is_not_taken_for_its_file(
    tmp_path: Path,
) -> None:
    below = tmp_path / "below"
    for path in (tmp_path / "env", below / "prod", below / "test.env"):
        path.mkdir(parents=True)
    (below / "other").touch()
    for env in ("prod", "other", "test.env"):
        assert find_project_root(env, below, str(tmp_path)) == tmp_path


def test_each_command_fits_on_one_line_of_the_command_list():
    """Invoke's list has 80 columns, shared by the longest name, two gaps and the summary."""
    names = tuple(namespace.task_names)
    room = 80 - max(map(len, names)) - 6
    sentences = {name: (namespace[name].__doc__ or "").split("\n")[0] for name in names}
    assert {name: text for name, text in sentences.items() if len(text) > room} == {}


@pytest.mark.parametrize(
    "uri",
    [
        "postgresql://me:p%40ss@db.old:5432/",
        "postgresql://me:p/a?s@s@db.old:5432/",
        "postgresql://me@db.old:5432/?password=pass",
    ],
)
def test_repeated_command_line_omits_a_password_in_a_uri(uri: str) -> None:
    flags = {"from_": uri, "env": "prod"}
    again = Invocation("init", flags, called_as="init").again("--yes")
    shown = again.replace("'", "").replace("/? ", "/ ")
    assert shown == "inv init --from postgresql://me@db.old:5432/ -e prod --yes"


@pytest.mark.parametrize("name", NAMES)
def test_a_command_has_show_commands_if_it_has_a_dry_run(name: str) -> None:
    assert ("--show-commands" in flags_of(name)) == ("--dry-run" in flags_of(name))


def test_show_commands_alone_is_a_dry_run() -> None:
    @cluster_task("try")
    def try_(c, dry_run=False):
        return lambda session: (dry_run, session.dry_run, session.printer.caller.shows_commands)

    assert try_(Context(), show_commands=True) == (True, True, True)
    assert try_(Context(), True) == (True, True, False)
