-- $1 longest wait for a lock, $2 process, $3 session, $4 channel,
-- $5 the time from which a grant may be early after a step of the clock, or NULL. Such a grant must expire by itself.
WITH here AS MATERIALIZED ({here}),
     released AS (
         UPDATE {leases} AS lease
            SET expires_at = 'epoch', revision = lease.revision + 1,
                -- As in release.sql.
                since = coalesce(lease.reserved_until, lease.since), reserved_until = NULL
           FROM here
          WHERE lease.process = $2 AND lease.session = $3 AND lease.expires_at > here.now
            AND (lease.token > 0 AND extract(epoch FROM lease.since) * 1000000 >= $5) IS NOT TRUE
         RETURNING lease.election
     )
SELECT pg_notify($4, released.election) FROM released
