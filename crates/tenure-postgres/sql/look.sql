-- $1 elections, and for a waiter for locks $2, its process
WITH here AS MATERIALIZED (SELECT clock_timestamp() AS now)
SELECT {state}, {is_standby}, ({ahead})::bigint AS ahead,
       CASE WHEN isfinite(lease.expires_at)
            THEN (extract(epoch FROM lease.expires_at) * 1000000)::bigint END AS expires_micros
  FROM here LEFT JOIN {line} AS line ON true
       CROSS JOIN unnest($1) WITH ORDINALITY AS asked (election, place)
       -- LIMIT forces a lookup for each name, where a join might read the whole index.
       LEFT JOIN LATERAL (SELECT * FROM {leases} WHERE election = asked.election LIMIT 1) AS lease ON true,
       LATERAL (SELECT {grace_end} AS until) AS vacancy
 -- Emptied tables have no leader, but hidden rows may have one.
 WHERE line.only_row OR NOT row_security_active('{line}')
 ORDER BY asked.place
