-- $1 longest wait for a lock, $2 ttl in ms, $3 election, $4 process, $5 session, $6 candidate,
-- $7 value, $8 and $9 lineage and time of the primary that this process used last, or NULL
WITH here AS MATERIALIZED ({here}),
     last_used AS (SELECT $8 AS lineage, $9 AS micros),
     {record_failover},
     -- No lease lasts longer than its ttl: the clock was set back since it was renewed.
     capped AS (
         UPDATE {leases} AS lease
            SET expires_at = here.now + lease.ttl_ms * interval '1 millisecond'
           FROM here
          WHERE lease.election = $3 AND lease.process <> $4
            AND lease.expires_at > here.now + lease.ttl_ms * interval '1.5 milliseconds'
     ),
     -- After a failover, the election waits for any lease that the old server may have granted. A lost grant
     -- leaves no trace of its length, so nothing caps the wait for the contender's own.
     grace AS MATERIALIZED (
         SELECT greatest({grace_end}, {grace_start} + $2 * interval '1 millisecond') AS until,
                line.lineage
           FROM {line} AS line LEFT JOIN {leases} AS lease ON lease.election = $3
     ),
     may AS (
         SELECT here.now, greatest((extract(epoch FROM here.now) * 1000000)::bigint, {floor} + 1) AS micros
           FROM here, grace
          WHERE grace.lineage = here.lineage AND grace.until <= here.now AND NOT EXISTS (TABLE returned)
     ),
     paused AS (SELECT FROM {leases} WHERE election = $3 || '!paused' AND value = 'true'),
     queue AS (SELECT ({ahead})::bigint AS ahead FROM here),
     granted AS (
         INSERT INTO {leases} AS lease
                (election, revision, token, process, session, candidate, value, ttl_ms,
                 since, expires_at, reserved_for, reserved_until)
         SELECT $3, may.micros, may.micros, $4, $5, $6, $7, $2,
                may.now, may.now + $2 * interval '1 millisecond', '', 'epoch'
           FROM may, queue
          -- A refusal writes nothing and locks nothing. The decision itself is made below, on
          -- the row as it is once it is locked.
          WHERE NOT EXISTS (
                SELECT FROM {leases} AS lease
                 WHERE lease.election = $3
                   -- The queue can refuse a grant, and never allows one. A handover goes before it.
                   AND NOT ({own_seen} OR ({older_seen} OR {free_seen} AND (
                                           queue.ahead = 0 OR (lease.reserved_for = $6 AND lease.reserved_until > may.now) IS TRUE))
                                          AND NOT EXISTS (SELECT FROM paused)))
            AND (NOT EXISTS (SELECT FROM paused) OR EXISTS (SELECT FROM {leases} WHERE election = $3))
         ON CONFLICT (election) DO UPDATE SET
                revision = CASE WHEN {own} THEN lease.revision
                                ELSE greatest(lease.revision + 1, EXCLUDED.revision) END,
                token = CASE WHEN {own} THEN lease.token
                             ELSE greatest(lease.revision + 1, EXCLUDED.token) END,
                since = CASE WHEN {own} THEN lease.since ELSE EXCLUDED.since END,
                process = EXCLUDED.process,
                session = EXCLUDED.session,
                candidate = EXCLUDED.candidate,
                value = EXCLUDED.value,
                ttl_ms = EXCLUDED.ttl_ms,
                -- Read under the row's lock, as in a renewal.
                expires_at = clock_timestamp() + $2 * interval '1 millisecond',
                -- While the lease is held, this is the request for its leader: see request.sql.
                reserved_for = CASE WHEN {own} THEN lease.reserved_for ELSE '' END,
                -- A step of the clock can end a lease whose holder still works, and later tenures would hide that.
                -- So the row keeps the end of the last lease that was not released: here while it is held, and in
                -- since after a release. Releases up to 0.1.10 leave the time of their grant, which is no earlier.
                reserved_until = least(EXCLUDED.since, CASE
                    WHEN lease.token = 0 THEN 'epoch'
                    WHEN lease.expires_at = 'epoch' THEN lease.since
                    WHEN lease.expires_at <= EXCLUDED.since THEN lease.expires_at
                    ELSE coalesce(lease.reserved_until, lease.since) END)
          WHERE {own} OR ({older} OR {free}) AND NOT EXISTS (SELECT FROM paused)
         RETURNING *
     ),
     -- Without a grant, this is the row of the snapshot, which another candidate may have replaced since.
     stands AS (
         SELECT * FROM granted
         UNION ALL
         SELECT * FROM {leases} WHERE election = $3 AND NOT EXISTS (SELECT FROM granted)
     )
SELECT {state}, EXISTS (SELECT FROM granted WHERE granted.since = here.now) AS fresh,
       EXISTS (SELECT FROM granted) AS is_granted, NOT EXISTS (SELECT FROM may) AS in_grace_period,
       (TABLE queue) AS ahead, EXISTS (SELECT FROM paused) AS is_paused,
       EXISTS (SELECT FROM marked) OR grace.lineage <> here.lineage AS is_grace_outdated, here.lineage,
       (extract(epoch FROM least(lease.since, greatest(grace.until, lease.reserved_until))) * 1000000)::bigint AS free_micros
  FROM here CROSS JOIN {line} AS line CROSS JOIN grace LEFT JOIN stands AS lease ON true,
       LATERAL (SELECT greatest(grace.until, lease.reserved_until) AS until) AS vacancy
