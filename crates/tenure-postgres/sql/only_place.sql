-- Two first starts may each have found no tables in the other's schema. So they take turns, and look again.
DO $$ BEGIN
    IF '{schema}' IN ('public', 'tenure') THEN
        PERFORM pg_advisory_xact_lock(hashtextextended('tenure first use of {table}', 0));
        IF (SELECT bool_and(nspname <> '{schema}' AND relkind = 'r')
              FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
             WHERE nspname IN ('public', 'tenure') AND relname = '{table}')
        THEN
            RAISE 'the other of the schemas public and tenure has these tables';
        END IF;
    END IF;
END $$;
