-- Rows cannot be deleted, so the value says whether the mark is set.
-- $1 longest wait for a lock, $2 election, $3 whether it is paused
WITH here AS MATERIALIZED ({here}),
     -- Releases up to 0.1.9 see a pause only beside the election's own row, which a job lacks until its first run.
     -- The update makes a concurrent sweep.sql keep that row.
     own_row AS (
         INSERT INTO {leases} AS lease (election, revision, token, process, session, candidate, value, ttl_ms, since, expires_at)
         SELECT $2, 0, 0, 0, 0, '', '', 0, here.now, 'epoch' FROM here
         ON CONFLICT (election) DO UPDATE SET reserved_until = greatest(lease.reserved_until, EXCLUDED.since)
          WHERE lease.expires_at <= EXCLUDED.since
     )
INSERT INTO {leases} (election, revision, token, process, session, candidate, value, ttl_ms, since, expires_at)
SELECT $2 || '!paused', 0, 0, 0, 0, '', $3::text, 0, here.now, 'epoch' FROM here
ON CONFLICT (election) DO UPDATE SET value = EXCLUDED.value, since = EXCLUDED.since
