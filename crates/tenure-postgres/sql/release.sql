-- $1 longest wait for a lock, $2 election, $3 process, $4 session, $5 token,
-- $6 successor or null, $7 for how long it goes first, in ms
WITH here AS MATERIALIZED ({here}),
     -- Without a successor, it is the turn of the standby that has waited longest, if that one is eager
     -- and the list has room for all that wait.
     successor AS MATERIALIZED (
         SELECT coalesce($6, (
                SELECT CASE WHEN ttl_ms = {eager_ms} AND count(*) OVER () <= {max_for_turns} THEN candidate END FROM {leases}
                 WHERE election > $2 || '!standby' AND election < $2 || '!standbz'
                   AND expires_at > here.now AND process <> $3
                 ORDER BY since LIMIT 1)) AS id
           FROM here
     ),
     released AS (
         UPDATE {leases} AS lease
            SET expires_at = 'epoch',
                revision = lease.revision + 1,
                -- The end of the last lease that was not released: see acquire.sql.
                since = coalesce(lease.reserved_until, lease.since),
                reserved_for = successor.id,
                reserved_until = CASE WHEN successor.id IS NOT NULL THEN here.now + $7 * interval '1 millisecond' END
           FROM here, successor
          -- IS TRUE rules out the index on these columns, which lists every lock that the session has ever held.
          WHERE lease.election = $2 AND (lease.process = $3 AND lease.session = $4) IS TRUE
            AND lease.token = $5 AND lease.expires_at <> 'epoch'
         RETURNING 1
     )
-- Asked again after its answer was lost, it is answered as it was the first time.
SELECT EXISTS (SELECT FROM released) OR EXISTS (
       SELECT FROM {leases} AS lease
        WHERE lease.election = $2 AND (lease.process = $3 AND lease.session = $4) IS TRUE
          AND lease.token = $5 AND lease.expires_at = 'epoch') AS released
