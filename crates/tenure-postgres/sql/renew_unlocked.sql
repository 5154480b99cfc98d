-- Like renew.sql, but waits for no row. It also returns the leases that are held but locked.
-- $1 longest wait for a lock, $2 process, $3 session, $4 elections, $5 tokens, $6 ttls in ms, which are all equal
WITH here AS MATERIALIZED ({here}),
     -- LIMIT forces a lookup for each name.
     hold AS MATERIALIZED (
         SELECT hold.*, lease.election IS NOT NULL AS is_renewable
           FROM here CROSS JOIN unnest($4, $5) AS hold (election, token) LEFT JOIN LATERAL (
                SELECT election FROM {leases}
                 WHERE election = hold.election AND (token = hold.token AND process = $2 AND session = $3) IS TRUE
                   AND expires_at > here.now
                 LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) AS lease ON true
     ),
     renewed AS (
         UPDATE {leases} SET expires_at = clock_timestamp() + $6[1] * interval '1 millisecond'
          WHERE election = ANY (ARRAY(SELECT election FROM hold WHERE is_renewable))
         RETURNING election, reserved_for
     )
SELECT election, reserved_for AS request, false AS is_locked FROM renewed
UNION ALL
SELECT hold.election, NULL, true
  FROM here, hold, LATERAL (SELECT * FROM {leases} WHERE election = hold.election LIMIT 1) AS lease
 WHERE NOT hold.is_renewable AND lease.token = hold.token AND lease.expires_at > here.now
