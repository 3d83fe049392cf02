-- Written by pgha; run it with psql.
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
-- on: print every conflict as CSV.
\if :{?list_conflicts}
\else
\set list_conflicts off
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

CREATE TEMP TABLE undo_tables (name text, oid oid, file oid, width int, checked int,
  inserts bool, updates bool, is_altered bool, definition text, added text) ON COMMIT DROP;
@tables
CREATE TEMP TABLE undo_conflicts
  (oid oid, key text, problem text, field text, before text, after text, now text) ON COMMIT DROP;
CREATE TEMP TABLE undo_movable
  (oid oid, field text, after text, due text, wanted text, is_moved bool) ON COMMIT DROP;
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
  SELECT string_agg(quote_ident(attname), ', ') INTO present FROM pg_attribute
  WHERE attrelid = t.oid AND attnum > t.width AND NOT attisdropped;
  UPDATE undo_tables SET added = present WHERE oid = t.oid;
  IF t.inserts AND present IS NOT NULL THEN
    RAISE WARNING '%: restored rows get the defaults of the columns added since: %.', t.name, present;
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
-- then the xmin, the ctid and a digest of the version that it left. Without a key, all columns
-- stand for it.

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
@between@compare_columns@locate@compare_deleted
-- If triggers have fired for these rows before, their counters must not be set back as well.
SELECT :'triggers' = 'on' AND EXISTS (TABLE undo_triggers) AND @all_back AS is_repeated \gset
@compare_updated
SELECT set_config('TimeZone', :'zone', true) AS zone, set_config('DateStyle', :'dates', true) AS dates,
  set_config('bytea_output', :'bytes', true) AS bytes \gset

\if :list_conflicts
COPY (SELECT name AS "table", key, field AS "column", problem, before, after, now
  FROM undo_tables JOIN undo_conflicts USING (oid) ORDER BY 1, 3, 2) TO STDOUT (FORMAT csv, HEADER);
\endif
DO $$ DECLARE c record; message text; BEGIN
FOR c IN SELECT * FROM undo_tables
  JOIN (SELECT oid, problem, count(*), string_agg(key, ' ') FILTER (WHERE n <= 20) AS keys
    FROM (SELECT oid, problem, key, row_number() OVER (PARTITION BY oid, problem) AS n
      FROM undo_conflicts GROUP BY 1, 2, 3) numbered GROUP BY 1, 2) by_row USING (oid)
  LEFT JOIN (SELECT oid, problem, string_agg(field || ' ' || n, ', ' ORDER BY field) AS fields
    FROM (SELECT oid, problem, field, count(*) AS n FROM undo_conflicts GROUP BY 1, 2, 3) counted
    GROUP BY 1, 2) by_column USING (oid, problem) ORDER BY name, problem
LOOP
  message := format('%s: %s %s %s. Keys: %s%s%s', c.name, c.count,
    CASE c.count WHEN 1 THEN 'row' ELSE 'rows' END, CASE c.problem
      WHEN 'taken' THEN 'cannot be restored, because a different row has the same key'
      WHEN 'twice' THEN 'cannot be restored, because this file has several with the same key'
      WHEN 'orphan' THEN 'deleted since, or with other keys now, cannot get the dropped values'
      WHEN 'unsure' THEN 'written since will get the dropped values, even if the key was reused'
      WHEN 'gone' THEN 'deleted since will stay deleted'
      WHEN 'lost' THEN 'written or deleted since cannot be found without a key'
      WHEN 'written' THEN 'written since, without a change to these columns, will be restored'
      ELSE 'changed again since will keep the later value' END,
    c.keys, CASE WHEN c.count > 20 THEN ' ...' END, ' By column: ' || c.fields || '.');
  IF c.problem IN ('taken', 'twice') AND NOT current_setting('pgha.check_only')::bool THEN
    RAISE '%', message USING HINT =
      'Give those rows other keys in the table, or remove them from the table or from this file.';
  END IF;
  RAISE WARNING '%', message;
END LOOP;
END $$;

\if :check_only
ROLLBACK;
\if :list_conflicts
\else
\echo 'Nothing was changed.'
\endif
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

-- A unique index is checked row by row. So a row whose value another one needs gives it up first,
-- for the first temporary value that its constraints accept. No trigger sees that. If there is
-- none, the restore is tried without, and fails on a duplicate.
@movable
DELETE FROM undo_movable m WHERE NOT EXISTS (SELECT FROM pg_attribute a
  WHERE attrelid = m.oid AND quote_ident(attname) = m.field
    AND EXISTS (SELECT FROM pg_index i
      WHERE indrelid = m.oid AND (indisunique OR indisexclusion) AND indimmediate
        AND (attnum = ANY (indkey) OR EXISTS (SELECT FROM pg_depend WHERE objid = indexrelid
          AND classid = 'pg_class'::regclass AND refobjid = m.oid AND refobjsubid = attnum)))
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE confrelid = m.oid AND attnum = ANY (confkey)));

SELECT set_config('search_path', :'usual_path', true) \gset
SET CONSTRAINTS ALL IMMEDIATE;
DO $$ DECLARE m record; t record; in_the_way text; is_needed bool; value text; BEGIN
FOR m IN SELECT v.*, v.ctid AS line, name FROM undo_movable v JOIN undo_tables USING (oid) LOOP
  in_the_way := format('%s AND lower(ROW(u.%s)::text) IN
    (SELECT lower(ROW(value)::text) FROM (%s) w)', m.due, m.after, m.wanted);
  EXECUTE format('SELECT EXISTS (SELECT FROM ONLY %s t, pg_temp.updated_%s u WHERE %s)',
    m.name, m.oid, in_the_way) INTO is_needed;
  CONTINUE WHEN NOT is_needed;
  FOREACH value IN ARRAY ARRAY['NULL', 'false', 'true',
    '(SELECT max(value) FROM (%3$s UNION ALL SELECT %1$s FROM %2$s) w) + f.n',
    'f.n || ''~'' || t.%1$s', 'gen_random_uuid()', 'to_hex(f.n)', '-f.n']
  LOOP BEGIN
    FOR t IN SELECT * FROM undo_triggers WHERE name = m.name LOOP
      EXECUTE format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', t.name, t.tgname);
    END LOOP;
    EXECUTE format('WITH moved AS (UPDATE ONLY %1$s t SET %2$s = %3$s FROM pg_temp.updated_%4$s u,
        (SELECT ctid AS line, row_number() OVER ()::int AS n FROM pg_temp.updated_%4$s) f
        WHERE u.ctid = f.line AND %5$s RETURNING f.line, t.%2$s AS value)
      UPDATE pg_temp.updated_%4$s u SET %6$s = value, is_moved = true FROM moved WHERE u.ctid = line',
      m.name, m.field, format(value, m.field, m.name, m.wanted), m.oid, in_the_way, m.after);
    FOR t IN SELECT * FROM undo_triggers
      WHERE name = m.name AND current_setting('pgha.triggers') = 'on'
    LOOP
      EXECUTE format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I',
        t.name, CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' END, t.tgname);
    END LOOP;
    UPDATE undo_movable SET is_moved = true WHERE ctid = m.line;
    EXIT;
  EXCEPTION WHEN integrity_constraint_violation OR data_exception OR datatype_mismatch
    OR undefined_function THEN CONTINUE;
  END; END LOOP;
END LOOP;
END $$;

SET CONSTRAINTS ALL DEFERRED;
@restore
SET CONSTRAINTS ALL IMMEDIATE;
SET LOCAL search_path = pg_catalog, pg_temp;

-- 5. Check the result.

TRUNCATE undo_conflicts;
@verify
DO $$ DECLARE c record; is_left bool; BEGIN
FOR c IN SELECT * FROM undo_movable JOIN undo_tables USING (oid) WHERE is_moved LOOP
  EXECUTE format('SELECT EXISTS (SELECT FROM ONLY %s t, updated_%s u WHERE %s)', c.name, c.oid, c.due)
  INTO is_left;
  IF is_left THEN
    RAISE '%: a trigger kept % from being restored', c.name, c.field
      USING HINT = 'At the top of the file, set "triggers" to off.';
  END IF;
END LOOP;
FOR c IN SELECT * FROM undo_tables JOIN undo_conflicts USING (oid) WHERE problem = 'unknown' LOOP
  RAISE '%: a trigger changed the restored row %. Without a key, a second run would add it again',
    c.name, c.key USING HINT = 'At the top of the file, set "triggers" to off.';
END LOOP;
FOR c IN SELECT name, count(DISTINCT key), min(key) FROM undo_tables JOIN undo_conflicts USING (oid)
  GROUP BY 1
LOOP
  RAISE WARNING '%: a trigger or another session changed % of the restored rows, such as %.',
    c.name, c.count, c.min;
END LOOP;
END $$;

-- 6. Recreate what was dropped, and advance the sequences that were restarted.

\out /dev/null
@objects
@sequences
\out
TABLE undo_afterwards \gexec
COMMIT;
@report
