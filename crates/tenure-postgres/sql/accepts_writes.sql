-- False on a read-only server, and while commits wait for a synchronous standby although none is connected.
SELECT current_setting('transaction_read_only') = 'off'
       AND (current_setting('synchronous_standby_names') = ''
            OR current_setting('synchronous_commit') IN ('off', 'local')
            OR EXISTS (SELECT FROM pg_catalog.pg_stat_replication)) AS accepts_writes
