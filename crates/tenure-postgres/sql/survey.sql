-- Counts all elections, and lists those that are held, awaited or paused, and seats and counts.
-- $1 how their names begin, $2 first key. A blank sorts before every character of a key, and '~' after.
SELECT {cursor} AS cursor, count(*) FILTER (WHERE strpos(election, '!') = 0) AS total,
       coalesce(array_agg(split_part(election, '!', 1)) FILTER (
           WHERE expires_at > now() OR value = 'true' AND election LIKE '%!paused'
              OR election LIKE '%/count' OR election LIKE '%/seat/%' AND (
                 SELECT true FROM {leases} WHERE election = substring(lease.election FROM '^.*(?=/seat/)') || '/count')
       ), ARRAY[]::text[]) AS names
  FROM (SELECT election, expires_at, value FROM {leases} WHERE election >= $2 AND election < $1 || '~' {page}) AS lease
