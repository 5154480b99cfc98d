-- Counts all elections, and lists those that are held, awaited or paused, and seats and counts. $1 how their names begin
SELECT count(*) FILTER (WHERE strpos(election, '!') = 0) AS total,
       coalesce(array_agg(split_part(election, '!', 1)) FILTER (
           WHERE expires_at > now() OR value = 'true' AND election LIKE '%!paused'
              OR election LIKE '%/count' OR election LIKE '%/seat/%' AND (
                 SELECT true FROM {leases} WHERE election = substring(lease.election FROM '^.*(?=/seat/)') || '/count')
       ), ARRAY[]::text[]) AS names
  FROM {leases} AS lease WHERE election >= $1 AND starts_with(election, $1)
