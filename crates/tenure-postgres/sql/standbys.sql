-- Whether commits can reach their synchronous standbys. Without pg_read_all_stats, sync_state is NULL, so the standbys'
-- names are compared instead. A standby that hangs stays listed until wal_sender_timeout, but our commits wait for it.
SELECT names,
       coalesce(substring(lower(names) FROM '^[anyfirst[:space:]]*([0-9]+)[[:space:]]*[(]')::bigint, 1) AS required,
       (SELECT count(*) FROM pg_catalog.pg_stat_replication
         WHERE coalesce(sync_state IN ('sync', 'quorum'), ARRAY['*', lower(application_name)] && ARRAY(
               SELECT btrim(word[1], '"') FROM regexp_matches(lower(names), '"[^"]*"|[^[:space:],()]+', 'g') AS word))
       ) AS connected,
       EXISTS (SELECT FROM pg_stat_get_activity(NULL)
                WHERE application_name = 'tenure' AND wait_event = 'SyncRep'
                  AND query_start < clock_timestamp() - interval '5 seconds') AS is_stalled
  FROM current_setting('synchronous_standby_names') AS names
 WHERE names <> ''
