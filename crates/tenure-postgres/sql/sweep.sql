-- Removes the unused names of one page with their marks, and raises the floor to their revisions.
-- $1 longest wait for a lock, $2 how their names begin, $3 first key of the page, $4 age in ms
WITH here AS MATERIALIZED ({here}),
     page AS MATERIALIZED (SELECT election FROM {leases} WHERE election >= $3 ORDER BY election LIMIT 1000),
     unused AS MATERIALIZED (
         SELECT lease.election FROM here, page, split_part(page.election, '!', 1) AS name, LATERAL (
                SELECT election FROM {leases}
                 WHERE election = page.election AND name <> '' AND starts_with(name, $2)
                   AND here.now - greatest(since, expires_at, reserved_until, to_timestamp(revision / 1e6))
                       > $4 * interval '1 millisecond'
                   -- No character of a name sorts before '"'.
                   AND (SELECT count(*) FROM {leases} WHERE election >= name AND election < name || '"'
                           AND (expires_at > here.now OR election = name || '!paused' AND value = 'true')) = 0
                   AND (SELECT count(*) FROM {slots} WHERE election >= name AND election < name || '"') = 0
                   AND (SELECT count(*) FROM {leases}
                         WHERE election = regexp_replace(name, '/(count|(seat/)?[0-9]+)$', '') || '/count') = 0
                   FOR UPDATE SKIP LOCKED) AS lease
     ),
     removed AS (DELETE FROM {leases} WHERE election = ANY (ARRAY(TABLE unused)) RETURNING election, revision),
     raised AS (
         INSERT INTO {leases} AS floor (election, revision, token, process, session, candidate, value, ttl_ms, since, expires_at)
         SELECT '!floor', max(revision), 0, 0, 0, '', '', 0, now(), 'epoch' FROM removed HAVING count(*) > 0
         ON CONFLICT (election) DO UPDATE SET revision = greatest(floor.revision, EXCLUDED.revision)
     )
-- A blank sorts before every character of a key.
SELECT (SELECT max(election) || ' ' FROM page HAVING starts_with(max(election), $2)) AS cursor,
       (SELECT count(*) FROM removed WHERE strpos(election, '!') = 0) AS removed
