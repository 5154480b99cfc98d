-- Supabase grants each new table to the roles of its public API.
DO $$ DECLARE grantee text; BEGIN
    FOREACH grantee IN ARRAY ARRAY['anon', 'authenticated'] LOOP
        IF to_regrole(grantee) IS NOT NULL AND grantee <> current_user THEN
            EXECUTE 'REVOKE ALL ON {tables} FROM ' || grantee;
        END IF;
    END LOOP;
END $$
