-- Lists a standby in its own row, or else in the first free one. A lost announcement costs no safety, so the commit
-- does not wait for the disk. Returns whether another standby took that row first, and whether an ordinary one waits too.
-- A row is its own only with the same id, because the clients of an agent share a session.
-- $1 longest wait for a lock, $2 election, $3 process, $4 session, $5 candidate, $6 value,
-- $7 lifetime in ms, or 0 to withdraw, $8 number of rows
WITH here AS MATERIALIZED (
         SELECT clock_timestamp() AS now, set_config('lock_timeout', $1, true) AS lock_timeout,
                set_config('synchronous_commit', 'off', true) AS durable
     ),
     chosen AS (
         SELECT $2 || '!standby' || number AS election
           FROM here CROSS JOIN generate_series(1, $8) AS number
                LEFT JOIN {leases} AS standby ON standby.election = $2 || '!standby' || number
          WHERE (standby.process, standby.session, standby.candidate) = ($3, $4, $5)
             OR $7 > 0 AND coalesce(standby.expires_at <= here.now, true)
          ORDER BY coalesce((standby.process, standby.session, standby.candidate) = ($3, $4, $5), false) DESC, number
          LIMIT 1
     ),
     written AS (
         INSERT INTO {leases} AS standby
                (election, revision, token, process, session, candidate, value, ttl_ms, since, expires_at)
         SELECT chosen.election, 0, 0, $3, $4, $5, $6, $7, here.now,
                CASE WHEN $7 > 0 THEN here.now + $7 * interval '1 millisecond' ELSE 'epoch' END
           FROM here, chosen
         ON CONFLICT (election) DO UPDATE SET
                (process, session, candidate, value, ttl_ms, expires_at) = ($3, $4, $5, $6, $7, EXCLUDED.expires_at),
                since = CASE WHEN standby.expires_at > EXCLUDED.since THEN standby.since ELSE EXCLUDED.since END
          WHERE (standby.process, standby.session, standby.candidate) = ($3, $4, $5) OR standby.expires_at <= EXCLUDED.since
         RETURNING 1
     ),
     -- A standby that leaves gives up its turn. Otherwise, the lock would stay free while others wait in vain.
     forfeited AS (
         UPDATE {leases} SET reserved_until = here.now FROM here
          WHERE election = (
                SELECT election FROM {leases}, here
                 WHERE $7 = 0 AND election = $2 AND expires_at = 'epoch' AND reserved_for = $5
                   AND reserved_until BETWEEN here.now AND here.now + {turn_ms} * interval '1 millisecond'
                   FOR NO KEY UPDATE SKIP LOCKED)
     )
SELECT EXISTS (SELECT FROM chosen) AND NOT EXISTS (SELECT FROM written) AS has_collided,
       $7 > 0 AND EXISTS (
           SELECT FROM here, {leases} AS other
            WHERE other.election = ANY (ARRAY(SELECT $2 || '!standby' || generate_series(1, $8)))
              AND (other.process <> $3 AND other.expires_at > here.now) IS TRUE AND other.ttl_ms >= {usual_ms}) AS has_slow_rival
