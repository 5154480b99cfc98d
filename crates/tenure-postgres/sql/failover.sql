-- Has a row if this process has used another primary since this server's last grace period began. After a failover
     -- that was undone, nothing else shows it.
     returned AS MATERIALIZED (
         SELECT FROM here, last_used, {line} AS line
          WHERE last_used.lineage <> here.lineage AND extract(epoch FROM {grace_start}) * 1000000 < last_used.micros
     ),
     -- Records a failover, and the longest ttl of any candidate. Releases up to 0.1.8 wait for quiet_until in every election.
     recorded AS (
         UPDATE {line} AS line
            SET lineage = here.lineage,
                longest_ms = greatest(line.longest_ms, $2),
                quiet_until = CASE WHEN line.lineage = here.lineage AND NOT {too_quiet} AND NOT EXISTS (TABLE returned)
                                   THEN line.quiet_until
                                   ELSE here.now + greatest(line.longest_ms, $2) * interval '1 millisecond' END
           FROM here
          WHERE line.lineage <> here.lineage OR line.longest_ms < $2 OR {too_quiet} OR EXISTS (TABLE returned)
         RETURNING line.*
     ),
     -- Records when the grace period began. That cannot be derived from quiet_until, because longest_ms may rise later.
     marked AS (
         INSERT INTO {leases} (election, revision, token, process, session, candidate, value, ttl_ms, since, expires_at)
         SELECT '!failover', 0, 0, 0, 0, '', {failover_id}, 0, here.now, 'epoch'
           FROM here, (TABLE recorded UNION ALL SELECT * FROM {line} WHERE NOT EXISTS (TABLE recorded)) AS line
          WHERE line.lineage = here.lineage AND line.quiet_until > here.now
            AND NOT EXISTS (SELECT FROM {leases} WHERE election = '!failover' AND value = {failover_id} AND since <= here.now)
         ON CONFLICT (election) DO UPDATE SET value = EXCLUDED.value, since = EXCLUDED.since
         RETURNING 1
     )
