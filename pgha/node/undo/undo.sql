-- Undoes transaction @xid. Written by pgha; run it with psql.
--
@summary
--
-- It is one transaction: after any error, nothing is changed. A value that has been changed again
-- since is kept, with a warning. To leave a row out, delete its line below.

-- Whether the tables' triggers fire: on or off. If there are any, you must choose.
\set triggers @triggers
-- A superuser's session logs in again as this role, since the tables' own code runs as it.
\set role @role
-- on: keep a row that was written again with the very values that the transaction had left.
\set keeps_same on
-- on: only report conflicts and triggers.
\if :{?check_only}
\else
\set check_only off
\endif

\set ON_ERROR_STOP on
\set ON_ERROR_ROLLBACK off
\set QUIET on
\set SHOW_CONTEXT never
SELECT rolsuper AND rolname OPERATOR(pg_catalog.<>) :'role' AS must_log_in,
  :'role' OPERATOR(pg_catalog.=) '' AS has_no_role
FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) session_user \gset
\if :must_log_in
\if :has_no_role
DO $$ BEGIN
  RAISE 'These tables have several owners, or an owner that cannot log in.' USING HINT =
    'At the top of the file, set "role" to a role that can log in and write to all of them.';
END $$;
\endif
\connect - :"role"
\endif

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL client_encoding = '@encoding';
SET LOCAL client_min_messages = warning;
SET LOCAL standard_conforming_strings = on;
SET LOCAL array_nulls = on;
SET LOCAL quote_all_identifiers = off;
SET LOCAL IntervalStyle = postgres;
SET LOCAL extra_float_digits = 1;
SET LOCAL lc_monetary = 'C';
SET LOCAL xmloption = content;
SET LOCAL row_security = off;
SET LOCAL statement_timeout = 0;
SET LOCAL transaction_timeout = 0;
SET LOCAL lock_timeout = '30s';
SET LOCAL jit = off;
SET LOCAL pgha.triggers = :'triggers';
SET LOCAL pgha.check_only = :'check_only';
-- Triggers and constraints get the search_path that they are used to, after pg_catalog.
SHOW search_path \gset
SET LOCAL search_path = pg_catalog, pg_temp;
SELECT concat_ws(', ', 'pg_catalog', nullif(:'search_path', '')) AS usual_path \gset

-- 1. The tables must be what they were.

CREATE TEMP TABLE undo_tables
  (name text, oid oid, file oid, inserts bool, updates bool, definition text) ON COMMIT DROP;
INSERT INTO undo_tables VALUES
@tables;
CREATE TEMP TABLE undo_conflicts (oid oid, problem text, key text) ON COMMIT DROP;
CREATE TEMP TABLE undo_afterwards (statement text) ON COMMIT DROP;

DO $$ DECLARE t record; present text; BEGIN
FOR t IN TABLE undo_tables LOOP
  IF to_regclass(t.name) IS DISTINCT FROM t.oid THEN
    RAISE '% has been dropped or renamed, or this is another database', t.name
      USING ERRCODE = '@changed';
  END IF;
  EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', t.name);
  SELECT @definition
  INTO present FROM pg_class c WHERE c.oid = t.oid;
  IF present IS DISTINCT FROM t.definition THEN
    RAISE '% has been altered since', t.name
      USING ERRCODE = '@changed', DETAIL = format(E'Then: %s\nNow: %s', t.definition, present);
  END IF;
  IF pg_relation_filenode(t.oid) <> t.file THEN
    RAISE WARNING '% has been rewritten or truncated since. %', t.name,
      'If that gave its keys to other rows, this file takes them for the old ones.';
  END IF;
  IF EXISTS (SELECT FROM pg_rewrite WHERE ev_class = t.oid AND ev_enabled IN ('O', 'A')
      AND (t.inserts AND ev_type = '3' OR t.updates AND ev_type = '2')) THEN
    RAISE '% has rules that would rewrite the undo', t.name USING ERRCODE = '@changed';
  END IF;
  IF row_security_active(t.oid) AND NOT current_setting('pgha.check_only')::bool THEN
    EXECUTE format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY', t.name);
    INSERT INTO undo_afterwards SELECT format('ALTER TABLE ONLY %s FORCE ROW LEVEL SECURITY', t.name);
  END IF;
END LOOP;
END $$;

CREATE TEMP TABLE undo_triggers ON COMMIT DROP AS
SELECT t.name, tgname, tgenabled FROM undo_tables t JOIN pg_trigger ON tgrelid = t.oid
WHERE NOT tgisinternal AND tgenabled IN ('O', 'A')
  AND (inserts AND tgtype & 4 > 0 OR updates AND tgtype & 16 > 0);

DO $$ DECLARE
  names text := string_agg(format('%I on %s', tgname, name), ', ') FROM undo_triggers;
  choose text := 'At the top of the file, set "triggers" to on or off.';
BEGIN
  CASE WHEN names IS NULL THEN NULL;
  WHEN current_setting('pgha.triggers') = 'on' THEN RAISE WARNING 'These triggers fire: %.', names;
  WHEN current_setting('pgha.triggers') = 'off' THEN
    RAISE WARNING 'These triggers do not fire, and other writers of their tables wait: %.', names;
  WHEN current_setting('pgha.check_only')::bool THEN
    RAISE WARNING 'Choose whether these triggers fire: %. %', names, choose;
  ELSE RAISE 'Choose whether these triggers fire: %.', names USING HINT = choose;
  END CASE;
END $$;

-- 2. The rows. For an update: the key, then each column before and after the transaction,
-- then the xmin and a digest of the version that it left.

SELECT set_config('search_path', :'usual_path', true) \gset
@rows
SET LOCAL search_path = pg_catalog, pg_temp;

-- 3. Compare them with the tables. As text, since not every type has an exact equality.

SELECT current_setting('TimeZone') AS zone, current_setting('DateStyle') AS dates,
  current_setting('bytea_output') AS bytes \gset
SET LOCAL TimeZone = UTC;
SET LOCAL DateStyle = 'ISO, MDY';
SET LOCAL bytea_output = hex;
\if :check_only
\else
@lock\endif
@compare_deleted
-- If triggers have fired for these rows before, their counters must not be set back as well.
SELECT :'triggers' = 'on' AND EXISTS (TABLE undo_triggers) AND @all_back AS is_repeated \gset
@compare_updated
SELECT set_config('TimeZone', :'zone', true) AS zone, set_config('DateStyle', :'dates', true) AS dates,
  set_config('bytea_output', :'bytes', true) AS bytes \gset

DO $$ DECLARE c record; message text; BEGIN
FOR c IN SELECT name, problem, count(*), string_agg(key, ' ') FILTER (WHERE n <= 20) AS keys
  FROM undo_tables JOIN (SELECT *, row_number() OVER (PARTITION BY oid, problem) AS n
    FROM undo_conflicts) numbered USING (oid) GROUP BY 1, 2 ORDER BY 1, 2
LOOP
  message := format('%s: %s %s %s. Keys: %s%s', c.name, c.count,
    CASE c.count WHEN 1 THEN 'row' ELSE 'rows' END, CASE c.problem
      WHEN 'taken' THEN 'cannot be restored, because a different row has the same key'
      WHEN 'gone' THEN 'deleted since will stay deleted'
      WHEN 'written' THEN 'written since, perhaps with the same value on purpose, will be restored'
      ELSE 'changed again since will keep the later value' END,
    c.keys, CASE WHEN c.count > 20 THEN ' ...' END);
  IF c.problem = 'taken' AND NOT current_setting('pgha.check_only')::bool THEN
    RAISE '%', message USING HINT = 'Remove those rows from the table, or from this file.';
  END IF;
  RAISE WARNING '%', message;
END LOOP;
END $$;

\if :check_only
ROLLBACK;
\echo 'Nothing was changed.'
\quit
\endif

-- 4. Put them back. Foreign keys are enforced, also if triggers are off.

DO $$ DECLARE t record; BEGIN
FOR t IN SELECT * FROM undo_triggers WHERE current_setting('pgha.triggers') = 'off' LOOP
  EXECUTE format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', t.name, t.tgname);
  INSERT INTO undo_afterwards SELECT format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I',
    t.name, CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' END, t.tgname);
END LOOP;
END $$;

SELECT set_config('search_path', :'usual_path', true) \gset
SET CONSTRAINTS ALL DEFERRED;
@restore
SET CONSTRAINTS ALL IMMEDIATE;
SET LOCAL search_path = pg_catalog, pg_temp;

-- 5. Check the result.

TRUNCATE undo_conflicts;
@verify
DO $$ DECLARE c record; BEGIN
FOR c IN SELECT name, count(*), min(key) FROM undo_tables JOIN undo_conflicts USING (oid) GROUP BY 1
LOOP
  RAISE WARNING '%: a trigger or another session changed % of the restored rows, such as %.',
    c.name, c.count, c.min;
END LOOP;
END $$;
TABLE undo_afterwards \gexec
COMMIT;
@report
