-- Lists a standby in its own row, or else in the first free one. A lost announcement costs no safety, so the commit
-- does not wait for the disk. Returns whether another standby took that row first.
-- A row is its own only with the same id, because the clients of an agent share a session.
-- $1 longest wait for a lock, $2 election, $3 process, $4 session, $5 candidate, $6 value,
-- $7 lifetime in ms, or 0 to withdraw, $8 number of rows among which it may take a free one
WITH here AS MATERIALIZED (
         SELECT clock_timestamp() AS now, set_config('lock_timeout', $1, true) AS lock_timeout,
                set_config('synchronous_commit', 'off', true) AS durable
     ),
     listed AS MATERIALIZED (
         SELECT election, (process, session, candidate) = ($3, $4, $5) AS is_own, expires_at FROM {leases}
          WHERE election > $2 || '!standby' AND election < $2 || '!standbz'
     ),
     chosen AS (
         SELECT election, 0 AS number, expires_at FROM listed WHERE is_own
         UNION ALL
         SELECT $2 || '!standby' || number, number, NULL FROM generate_series(1, $8) AS number
          WHERE $7 > 0 AND $2 || '!standby' || number <> ALL (ARRAY(SELECT election FROM here, listed WHERE expires_at > here.now))
          ORDER BY number, expires_at DESC LIMIT 1
     ),
     written AS (
         INSERT INTO {leases} AS standby
                (election, revision, token, process, session, candidate, value, ttl_ms, since, expires_at)
         SELECT chosen.election, 0, 0, $3, $4, $5, $6, $7, here.now,
                CASE WHEN $7 > 0 THEN here.now + $7 * interval '1 millisecond' ELSE 'epoch' END
           FROM here, chosen
         ON CONFLICT (election) DO UPDATE SET
                (process, session, candidate, value, ttl_ms, expires_at) = ($3, $4, $5, $6, $7, EXCLUDED.expires_at),
                -- A place keeps its age, unless it has expired or the clock was set back.
                since = CASE WHEN standby.expires_at > EXCLUDED.since THEN least(standby.since, EXCLUDED.since) ELSE EXCLUDED.since END
          WHERE (standby.process, standby.session, standby.candidate) = ($3, $4, $5) OR standby.expires_at <= EXCLUDED.since
         RETURNING 1
     )
SELECT EXISTS (SELECT FROM chosen) AND NOT EXISTS (SELECT FROM written) AS has_collided
