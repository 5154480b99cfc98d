-- The rows NAME, NAME!paused and NAME!standbyN of each election. No character of a name sorts before '"'.
-- The limit leaves room for 64 standbys.
-- $1 elections
SELECT asked.place, substr(mark.election, length(asked.election) + 1) AS suffix,
       mark.expires_at > clock_timestamp() AS is_live, mark.process, mark.session, mark.token,
       mark.candidate, mark.value, mark.ttl_ms, mark.reserved_for AS request, {is_standby}
  FROM unnest($1) WITH ORDINALITY AS asked (election, place)
       LEFT JOIN LATERAL (
           SELECT * FROM {leases} WHERE election >= asked.election AND election < asked.election || '"'
            ORDER BY election LIMIT 80
       ) AS mark ON true
