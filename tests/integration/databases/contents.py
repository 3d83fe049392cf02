"""The cases of test_contents.py: one object of each kind that a database can hold.

They cover the manual's CREATE commands, and the objects that it says base backups, replication,
pg_dump and pg_upgrade do not carry over (PostgreSQL 17: "Making a Base Backup Using the Low Level
API", "Restrictions" of logical replication, "pg_dump" and "pg_upgrade").
"""

from dataclasses import dataclass

from pgha.protocol import paths

TABLESPACE = f"{paths.VOLUME}/fast"


@dataclass(frozen=True)
class Row:
    """One kind of database object, and how to check that it is preserved.

    title: the name of the case.
    create: the SQL that creates the object.
    check: a query whose result stays the same while the object is preserved.
    code: the object's entry in `pgha.operations.effects.CONTENTS`, if it has one.
    name: the name by which a plan must mention the object.
    remove: the SQL that unblocks an operation that refuses because of the object.
    refill: the SQL that gives the object its contents again, if it can lose only those.
    """

    title: str
    create: str
    check: str
    code: str = ""
    name: str = ""
    remove: str = ""
    refill: str = ""


def catalog_row(title, create, catalog, condition, **more):
    return Row(title, create, f"SELECT true FROM {catalog} WHERE {condition}", **more)


def role_row(title, name):
    create = f"{title} {name}; GRANT SELECT ON orders TO {name}"
    return catalog_row(title, create, "pg_roles", f"rolname = '{name}'", code="roles", name=name)


def slot_row(title, name, create, code):
    condition = f"slot_name = '{name}' AND invalidation_reason IS NULL"
    return catalog_row(
        title, f"SELECT {create}", "pg_replication_slots", condition, code=code, name=name
    )


ROWS = (
    catalog_row("CREATE DATABASE", "", "pg_database", "datname = current_database()"),
    Row(
        "CREATE TABLE",
        """CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, a int, b text);
        INSERT INTO orders (a, b) SELECT n, 'ä' || n FROM generate_series(1, 500) n""",
        "SELECT count(*), max(b) FROM orders",
    ),
    Row("CREATE TABLE AS", "CREATE TABLE copied AS SELECT 7 AS n", "TABLE copied"),
    Row(
        "partitioned tables",
        """CREATE TABLE parts (n int) PARTITION BY RANGE (n);
        CREATE TABLE part PARTITION OF parts DEFAULT; INSERT INTO parts VALUES (3)""",
        "TABLE parts",
    ),
    Row(
        "CREATE ACCESS METHOD",
        """CREATE ACCESS METHOD heap2 TYPE TABLE HANDLER heap_tableam_handler;
        CREATE TABLE other_heap USING heap2 AS SELECT 1 AS n""",
        """SELECT n, amname FROM other_heap, pg_class c JOIN pg_am a ON a.oid = relam
        WHERE relname = 'other_heap'""",
    ),
    Row(
        "CREATE AGGREGATE",
        "CREATE AGGREGATE total (int) (SFUNC = int4pl, STYPE = int)",
        "SELECT total(a) FROM orders",
    ),
    Row("CREATE TYPE", "CREATE TYPE mood AS ENUM ('sad', 'glad')", "SELECT enum_range(NULL::mood)"),
    Row(
        "CREATE FUNCTION",
        "CREATE FUNCTION score(mood) RETURNS int IMMUTABLE RETURN length($1::text)",
        "SELECT score('glad')",
    ),
    Row(
        "CREATE CAST",
        "CREATE CAST (mood AS int) WITH FUNCTION score(mood)",
        "SELECT 'sad'::mood::int",
    ),
    Row(
        "CREATE COLLATION",
        "CREATE COLLATION bytewise (LOCALE = 'C')",
        "SELECT 'a' < 'B' COLLATE bytewise",
    ),
    catalog_row(
        "CREATE CONVERSION",
        "CREATE CONVERSION latin FOR 'LATIN1' TO 'UTF8' FROM iso8859_1_to_utf8",
        *("pg_conversion", "conname = 'latin'"),
    ),
    Row("CREATE DOMAIN", "CREATE DOMAIN positive int CHECK (VALUE > 0)", "SELECT 1::positive"),
    catalog_row(
        "CREATE EVENT TRIGGER",
        """CREATE FUNCTION on_drop() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER audit ON sql_drop EXECUTE FUNCTION on_drop()""",
        *("pg_event_trigger", "evtname = 'audit' AND evtenabled <> 'D'"),
        code="event-triggers",
        name="audit",
    ),
    Row(
        "CREATE EXTENSION",
        "CREATE EXTENSION hstore; CREATE TABLE tags AS SELECT 'a=>1'::hstore AS h",
        "SELECT h -> 'a' FROM tags",
    ),
    catalog_row(
        "CREATE FOREIGN DATA WRAPPER",
        "CREATE FOREIGN DATA WRAPPER wrapper",
        *("pg_foreign_data_wrapper", "fdwname = 'wrapper'"),
    ),
    catalog_row(
        "CREATE SERVER",
        "CREATE SERVER far FOREIGN DATA WRAPPER wrapper",
        *("pg_foreign_server", "srvname = 'far'"),
    ),
    Row(
        "CREATE USER MAPPING",
        "CREATE USER MAPPING FOR PUBLIC SERVER far OPTIONS (password 'secret')",
        "SELECT umoptions FROM pg_user_mapping",
    ),
    catalog_row(
        "CREATE FOREIGN TABLE",
        "CREATE FOREIGN TABLE remote (n int) SERVER far",
        *("pg_foreign_table", "ftrelid = 'remote'::regclass"),
    ),
    role_row("CREATE GROUP", "staff"),
    role_row("CREATE ROLE", "clerk"),
    role_row("CREATE USER", "ann"),
    Row(
        "CREATE INDEX",
        "CREATE INDEX by_hash ON orders USING hash (b)",
        """SET enable_seqscan = off;
        SELECT a, 'by_hash'::regclass FROM orders WHERE b = 'ä7'""",
    ),
    catalog_row(
        "CREATE LANGUAGE",
        """CREATE FUNCTION pl2_handler() RETURNS language_handler
        AS '$libdir/plpgsql', 'plpgsql_call_handler' LANGUAGE c;
        CREATE TRUSTED LANGUAGE pl2 HANDLER pl2_handler""",
        *("pg_language", "lanname = 'pl2'"),
    ),
    Row(
        "CREATE MATERIALIZED VIEW",
        """CREATE TABLE visits AS SELECT 1 AS n;
        CREATE MATERIALIZED VIEW yesterday AS TABLE visits; UPDATE visits SET n = 2""",
        "TABLE yesterday",
        *("materialized-views", "yesterday"),
    ),
    Row(
        "CREATE OPERATOR",
        "CREATE OPERATOR === (FUNCTION = int4eq, LEFTARG = int, RIGHTARG = int)",
        "SELECT 1 === 1",
    ),
    catalog_row(
        "CREATE OPERATOR FAMILY",
        "CREATE OPERATOR FAMILY family USING hash",
        *("pg_opfamily", "opfname = 'family'"),
    ),
    catalog_row(
        "CREATE OPERATOR CLASS",
        """CREATE OPERATOR CLASS same FOR TYPE int USING hash FAMILY family
        AS OPERATOR 1 ===, FUNCTION 1 hashint4(int)""",
        *("pg_opclass", "opcname = 'same'"),
    ),
    Row(
        "CREATE POLICY",
        "CREATE POLICY mine ON copied USING (n > 0); ALTER TABLE copied ENABLE ROW LEVEL SECURITY",
        "SELECT qual, rowsecurity FROM pg_policies JOIN pg_tables USING (tablename)",
    ),
    Row(
        "CREATE PROCEDURE",
        "CREATE PROCEDURE answer(OUT n int) LANGUAGE sql AS 'SELECT 42'",
        "CALL answer(NULL)",
    ),
    Row(
        "CREATE PUBLICATION",
        "CREATE PUBLICATION news FOR TABLE orders",
        "SELECT pubname, tablename FROM pg_publication_tables",
    ),
    catalog_row(
        "CREATE RULE",
        "CREATE RULE keep AS ON DELETE TO copied DO INSTEAD NOTHING",
        *("pg_rules", "rulename = 'keep'"),
    ),
    catalog_row("CREATE SCHEMA", "CREATE SCHEMA sales", "pg_namespace", "nspname = 'sales'"),
    # A promoted standby may continue the sequence up to 32 values later.
    Row(
        "CREATE SEQUENCE",
        "CREATE SEQUENCE numbers; SELECT setval('numbers', 900), nextval('numbers')",
        "SELECT true FROM numbers WHERE last_value > 900",
    ),
    catalog_row(
        "CREATE STATISTICS",
        "CREATE STATISTICS together ON a, b FROM orders; ANALYZE orders",
        *("pg_stats_ext", "statistics_name = 'together' AND n_distinct IS NOT NULL"),
    ),
    catalog_row("planner statistics", "", "pg_stats", "tablename = 'orders' AND attname = 'b'"),
    Row(
        "CREATE SUBSCRIPTION",
        "CREATE TABLE fed (n int PRIMARY KEY); CREATE SUBSCRIPTION feed CONNECTION $$PUBLISHER$$ "
        "PUBLICATION p",
        "SELECT count(*) FROM fed, pg_subscription WHERE subenabled HAVING count(*) > 0",
        *("subscriptions", "feed", "DROP SUBSCRIPTION feed"),
    ),
    Row(
        "CREATE TABLESPACE",
        f"""CREATE TABLESPACE fast LOCATION '{TABLESPACE}';
        CREATE TABLE hot TABLESPACE fast AS SELECT 5 AS n""",
        "SELECT n FROM hot, pg_tables WHERE tablename = 'hot' AND tablespace = 'fast'",
        *("tablespaces", "fast", "DROP TABLE hot; DROP TABLESPACE fast"),
    ),
    catalog_row(
        "CREATE TEXT SEARCH PARSER",
        """CREATE TEXT SEARCH PARSER words (START = prsd_start, GETTOKEN = prsd_nexttoken,
        END = prsd_end, LEXTYPES = prsd_lextype)""",
        *("pg_ts_parser", "prsname = 'words'"),
    ),
    catalog_row(
        "CREATE TEXT SEARCH TEMPLATE",
        "CREATE TEXT SEARCH TEMPLATE plain (INIT = dsimple_init, LEXIZE = dsimple_lexize)",
        *("pg_ts_template", "tmplname = 'plain'"),
    ),
    Row(
        "CREATE TEXT SEARCH DICTIONARY",
        "CREATE TEXT SEARCH DICTIONARY lower (TEMPLATE = plain, STOPWORDS = english)",
        "SELECT ts_lexize('lower', 'Word')",
    ),
    Row(
        "CREATE TEXT SEARCH CONFIGURATION",
        """CREATE TEXT SEARCH CONFIGURATION search (PARSER = words);
        ALTER TEXT SEARCH CONFIGURATION search ADD MAPPING FOR asciiword WITH lower""",
        "SELECT to_tsvector('search', 'The Word')",
    ),
    catalog_row(
        "CREATE TRANSFORM",
        """CREATE TRANSFORM FOR int LANGUAGE sql
        (FROM SQL WITH FUNCTION prsd_lextype(internal), TO SQL WITH FUNCTION int4recv(internal))""",
        *("pg_transform", "trftype = 'int'::regtype"),
    ),
    catalog_row(
        "CREATE TRIGGER",
        """CREATE TRIGGER quiet BEFORE UPDATE ON orders
        FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()""",
        *("pg_trigger", "tgname = 'quiet' AND tgenabled = 'O'"),
    ),
    Row("CREATE VIEW", "CREATE VIEW first AS SELECT min(a) FROM orders", "TABLE first"),
    Row("large objects", "SELECT lo_from_bytea(4711, 'large')", "SELECT lo_get(4711)"),
    Row(
        "comments",
        "COMMENT ON TABLE orders IS 'kept'",
        "SELECT obj_description('orders'::regclass)",
    ),
    Row(
        "database settings",
        "ALTER DATABASE shop SET work_mem = '9MB'",
        "SELECT true WHERE current_setting('work_mem') = '9MB'",
        *("database-settings", "work_mem"),
    ),
    Row(
        "unlogged tables",
        "CREATE UNLOGGED TABLE baskets AS SELECT 1 AS n",
        "TABLE baskets",
        *("unlogged-tables", "baskets"),
        refill="INSERT INTO baskets VALUES (1)",
    ),
    Row(
        "unlogged sequences",
        "CREATE UNLOGGED SEQUENCE tickets; SELECT setval('tickets', 900)",
        "SELECT true FROM tickets WHERE last_value >= 900",
        *("unlogged-sequences", "tickets"),
        refill="SELECT setval('tickets', 900)",
    ),
    Row(
        "replication origins",
        """SELECT pg_replication_origin_create('importer');
        SELECT pg_replication_origin_advance('importer', '0/4711')""",
        "SELECT remote_lsn FROM pg_replication_origin_status WHERE external_id = 'importer'",
        *("replication-origins", "importer"),
    ),
    slot_row(
        "physical slots",
        "tap",
        "pg_create_physical_replication_slot('tap', true)",
        "physical-slots",
    ),
    slot_row(
        *("logical slots", "cdc"),
        *("pg_create_logical_replication_slot('cdc', 'test_decoding')", "logical-slots"),
    ),
    slot_row(
        *("logical slots with failover", "cdc_failover"),
        "pg_create_logical_replication_slot('cdc_failover', 'test_decoding', failover => true)",
        "failover-slots",
    ),
    # This case comes last, because creating a logical slot waits for prepared transactions.
    catalog_row(
        "prepared transactions",
        "CREATE TABLE IF NOT EXISTS pending (n int); BEGIN; INSERT INTO pending VALUES (1); "
        "PREPARE TRANSACTION 'two-phase'",
        *("pg_prepared_xacts", "gid = 'two-phase'"),
        code="prepared-transactions",
        name="two-phase",
        remove="COMMIT PREPARED 'two-phase'",
    ),
)
