-- A fence in PostgreSQL, by Tenure. It may be run again at any time, and keeps all marks.
--
-- In any language, in the transaction that writes:
--
--     BEGIN;
--     SET LOCAL idle_in_transaction_session_timeout = '5s';
--     SELECT tenure_admit('billing', 42);   -- the resource, and the leader's token
--     UPDATE accounts ...;
--     COMMIT;
--
-- A token that is not the newest ends the transaction with SQLSTATE TF001. Until the
-- transaction ends nobody is admitted with a newer token, so it cannot be overtaken either.
-- So without the timeout, a leader that froze in its transaction would block its successor.
-- Call it as soon as you are elected: from then on nothing of a former leader comes through.
-- Commit that call before you read: at REPEATABLE READ, its transaction misses a write that it waited for.
--
-- Or let the table refuse every change without a current token, whatever makes it:
--
--     CREATE TRIGGER fence BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON accounts
--        FOR EACH STATEMENT EXECUTE FUNCTION tenure_guard('billing');
--
--     BEGIN;
--     SET LOCAL idle_in_transaction_session_timeout = '5s';
--     SET LOCAL tenure.token = '42';
--     UPDATE accounts ...;
--     COMMIT;
--
-- A transaction that tenure_admit has admitted for the trigger's resource needs no SET LOCAL.
--
-- That trigger misses a statement that names a partition. Give a partitioned table this one too,
-- which its present and future partitions inherit. TRUNCATE needs the first on each partition.
-- Keep it AFTER: in a BEFORE row trigger, the function of 0.1.3 discards the write.
--
--     CREATE TRIGGER fence_rows AFTER INSERT OR UPDATE OR DELETE ON accounts
--        FOR EACH ROW EXECUTE FUNCTION tenure_guard('billing');

-- One statement, so that an upgrade is atomic.
DO $install$
DECLARE
    caller_path text := current_setting('search_path');
    other regclass;
    grantee text;
    is_new boolean;
BEGIN

-- Replicas may install the fence at the same time.
PERFORM pg_advisory_xact_lock(hashtextextended('tenure_fence', 0));
is_new := to_regclass(quote_ident(current_schema()) || '.tenure_fence') IS NULL;

CREATE TABLE IF NOT EXISTS tenure_fence (
    resource text COLLATE "C" PRIMARY KEY,
    token    bigint NOT NULL,
    since    timestamptz NOT NULL
);

-- The functions keep this search_path, so that no caller's can select another table of marks.
PERFORM set_config('search_path', format('%I, pg_temp', current_schema()), true);

-- Supabase grants each new table to the roles of its public API.
FOREACH grantee IN ARRAY ARRAY['anon', 'authenticated'] LOOP
    IF is_new AND to_regrole(grantee) IS NOT NULL AND grantee <> current_user THEN
        EXECUTE 'REVOKE ALL ON tenure_fence FROM ' || grantee;
    END IF;
END LOOP;

CREATE OR REPLACE FUNCTION tenure_admit(admit_resource text, admit_token bigint)
RETURNS void LANGUAGE plpgsql VOLATILE SET search_path FROM CURRENT AS $$
DECLARE
    -- Advisory locks queue. With row locks alone, new FOR SHARE requests overtake a waiting successor.
    lock_key bigint := hashtextextended(admit_resource COLLATE "C", 'tenure_fence'::regclass::oid::bigint);
    newest bigint;
BEGIN
    IF admit_resource IS NULL OR admit_token IS NULL THEN
        RAISE EXCEPTION 'a resource and a token are needed' USING ERRCODE = 'TF002';
    END IF;
    SELECT token INTO newest FROM tenure_fence WHERE resource = admit_resource;
    IF newest IS NULL THEN
        RAISE NOTICE 'the fence of % has no token yet, so it admits any', admit_resource;
    END IF;
    IF newest IS NULL OR newest < admit_token THEN
        -- A new leader. It waits here for the open transactions of the former one.
        PERFORM pg_advisory_xact_lock(lock_key);
        INSERT INTO tenure_fence AS fence (resource, token, since)
        VALUES (admit_resource, admit_token, clock_timestamp())
        ON CONFLICT (resource) DO UPDATE SET token = EXCLUDED.token, since = EXCLUDED.since
         WHERE fence.token < EXCLUDED.token;
    END IF;
    IF newest IS NULL OR newest <= admit_token THEN
        -- Shared by all transactions of one leader, and in the way of the next one. The row lock
        -- also fails a REPEATABLE READ transaction whose snapshot has an outdated mark.
        PERFORM pg_advisory_xact_lock_shared(lock_key);
        SELECT token INTO STRICT newest FROM tenure_fence WHERE resource = admit_resource FOR SHARE;
    END IF;
    IF newest > admit_token THEN
        RAISE EXCEPTION 'token % of % is stale: % was presented since, so another one leads',
                        admit_token, admit_resource, newest
              USING ERRCODE = 'TF001',
                    HINT = 'Stop: leadership was lost. Contend again and use the new token.';
    END IF;
    -- For tenure_guard, by resource: the token of one election says nothing about another.
    PERFORM set_config('tenure.admitted',
        (coalesce(nullif(current_setting('tenure.admitted', true), ''), '{}')::jsonb
            || jsonb_build_object(admit_resource, admit_token))::text, true);
END $$;

CREATE OR REPLACE FUNCTION tenure_guard()
RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    presented text := coalesce(nullif(current_setting('tenure.token', true), ''),
        nullif(current_setting('tenure.admitted', true), '')::jsonb ->> TG_ARGV[0]);
BEGIN
    IF presented IS NULL THEN
        RAISE EXCEPTION 'writes to % need a token', TG_TABLE_NAME
              USING ERRCODE = 'TF002',
                    HINT = 'In the same transaction, before: SET LOCAL tenure.token = ''TOKEN''';
    END IF;
    PERFORM tenure_admit(TG_ARGV[0], presented::bigint);
    -- A row trigger that returns NULL skips the write.
    IF TG_OP = 'DELETE' THEN
        RETURN OLD;
    END IF;
    RETURN NEW;
END $$;

FOR other IN SELECT oid FROM pg_class
              WHERE relname = 'tenure_fence' AND oid <> 'tenure_fence'::regclass
                AND NOT EXISTS (SELECT FROM tenure_fence) LOOP
    RAISE WARNING 'the fence in schema % is empty, and does not see the marks in %', current_schema(), other
          USING HINT = 'To upgrade that fence, drop the new table and both functions, and install again with its schema first in search_path.';
END LOOP;
FOR other IN SELECT tgrelid FROM pg_trigger JOIN pg_partitioned_table ON partrelid = tgrelid
              WHERE tgfoid = 'tenure_guard()'::regprocedure
              GROUP BY tgrelid HAVING bit_or(tgtype) & 1 = 0 LOOP   -- bit 0: FOR EACH ROW
    RAISE WARNING 'writes that name a partition of % bypass the fence', other
          USING HINT = 'Add an AFTER trigger FOR EACH ROW that executes tenure_guard.';
END LOOP;

PERFORM set_config('search_path', caller_path, true);
END $install$;
