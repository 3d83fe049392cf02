"""Everything that prevents a copy is listed at once, each with its remedy."""

import pytest

from pgha.commands import dump, providers
from pgha.commands.selection import EVERYTHING, Selection
from pgha.messages.errors import Refused
from pgha.operations.create.obstacles import needs_logical_replication, require_no_obstacles
from pgha.settings.locales import image_has_locale
from tests.unit.builders import provision_of

SHOP = {"name": "shop", "open": True, "used": True, "extensions": [], "schemas": ["public"]}
SHOP |= {"may_publish": True, "replica_triggers": []}
REPLICATION = {"wal_level": "logical", "allowed": True, "free_slots": 1, "free_senders": 1}
DOCUMENT = {"version": 15, "superuser": False, "standby": False, "user": "app", "provider": ""}
DOCUMENT |= {"extensions": [], "locales": [], "other_databases": [], "replication": REPLICATION}


def obstacles(shop=(), selection=EVERYTHING, **more):
    document = DOCUMENT | {"databases": [SHOP | dict(shop)]} | more
    with pytest.raises(Refused) as refusal:
        require_no_obstacles(
            document, provision_of(""), selection, logical=True, trust_owners=False
        )
    return "\n".join(refusal.value.details)


def test_missing_extensions_and_locales_get_the_lines_for_the_env_file():
    said = obstacles(extensions=["postgis", "pg_cron", "zombodb"], locales=["de_DE.UTF-8"])
    assert "EXTENSIONS=pg_cron,postgis\n" in said
    assert "zombodb. Add its package to EXTRA_PACKAGES" in said
    assert "LOCALES='de_DE.UTF-8'" in said


def test_only_postgresql_19_and_later_are_called_untested():
    assert "untested" not in obstacles(version=18)
    assert "=19 and PGDG=on. pgha is untested with PostgreSQL 19." in obstacles(version=19)


def test_the_remedies_are_those_of_the_provider():
    closed = REPLICATION | {"wal_level": "replica", "allowed": False, "free_slots": 0}
    said = obstacles(provider="Amazon RDS", replication=closed)
    assert "rds.logical_replication = 1" in said
    assert 'GRANT rds_replication TO "app"' in said
    assert "Raise max_replication_slots on the source by 1" in said


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"version": 18}, "POSTGRES_VERSION=18 and PGDG=on."),
        ({"version": 10}, "needs PostgreSQL 11"),
        ({"standby": True}, "Specify its primary"),
        ({"provider": "Heroku"}, "Heroku does not offer"),
        ({"shop": {"extensions": ["timescaledb"]}}, "TimescaleDB"),
        ({"shop": {"extensions": ["pg_cron"]}}, "cron.database_name = 'shop'"),
        ({"shop": {"row_security": ["public.t"]}}, "BYPASSRLS"),
        ({"shop": {"may_publish": False}}, 'GRANT CREATE ON DATABASE "shop"'),
        ({"shop": {"owner_code": ["index i"]}, "standby": True}, "--trust-owners"),
        ({"selection": Selection(("shp",))}, "no database shp. It has shop"),
    ],
)
def test_an_obstacle_names_its_remedy(changes, expected):
    assert expected in obstacles(**changes)


def test_only_a_superuser_of_the_same_version_without_a_selection_is_followed_physically():
    same = {"version": 17, "superuser": True}
    assert not needs_logical_replication(same, 17, EVERYTHING)
    assert needs_logical_replication(same, 18, EVERYTHING)
    assert needs_logical_replication(same, 17, Selection(("shop",)))
    assert needs_logical_replication(same | {"superuser": False}, 17, EVERYTHING)


def test_a_schema_that_holds_a_copied_extension_is_never_excluded():
    supabase, extensions = providers.named("Supabase"), {"vector": "ext", "pg_net": "net"}
    schemas = ("public", "auth", "ext", "net")
    assert providers.excluded_objects(supabase, schemas, extensions, ()) == (["net"], ["pg_net"])
    assert providers.excluded_objects(supabase, schemas, extensions, ("public",))[0] == [
        "auth",
        "net",
    ]


def test_an_object_that_versions_format_differently_is_noticed_once_it_is_dropped():
    theirs, ours = (
        ["CREATE VIEW v AS\n SELECT t.n FROM t;"],
        ["CREATE VIEW v AS\n SELECT n FROM t;"],
    )
    assert dump.differences([], ours).keys() - dump.differences(theirs, ours).keys()


def test_the_providers_own_names_are_known():
    assert image_has_locale("en_US.UTF8", ())
    assert providers.named("Amazon RDS").owns_role("rdstopmgr")
    assert providers.detect(["_aiven"]).name == "Aiven"
    assert providers.detect(["_aiven", "_dodb"]).name == "DigitalOcean"
