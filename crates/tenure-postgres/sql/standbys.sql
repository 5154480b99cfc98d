-- Whether commits can reach their synchronous standbys. Without pg_read_all_stats, sync_state is NULL, so the standbys'
-- names are compared instead. A standby that hangs stays listed until wal_sender_timeout, but our commits wait for it.
-- Neon's walproposer is never listed. Naming it here spares the test commit, which a read-only role cannot make.
SELECT names,
       coalesce(substring(lower(names) FROM '^[anyfirst[:space:]]*([0-9]+)[[:space:]]*[(]')::bigint, 1) AS required,
       (SELECT count(*) FROM pg_catalog.pg_stat_replication
         WHERE coalesce(sync_state IN ('sync', 'quorum'), ARRAY['*', lower(application_name)] && ARRAY(
               SELECT btrim(word[1], '"') FROM regexp_matches(lower(names), '"[^"]*"|[^[:space:],()]+', 'g') AS word))
       ) + (names = 'walproposer')::integer AS connected,
       current_setting('transaction_read_only') = 'off'
           AND coalesce(has_table_privilege(to_regclass('{line}'), 'UPDATE'), false) AS may_write,
       EXISTS (SELECT FROM pg_stat_get_activity(NULL)
                WHERE application_name = 'tenure' AND wait_event = 'SyncRep'
                  AND query_start < clock_timestamp() - interval '5 seconds') AS is_stalled
  FROM current_setting('synchronous_standby_names') AS names
 WHERE names <> ''
