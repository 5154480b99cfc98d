-- $1 elections
WITH here AS MATERIALIZED (SELECT clock_timestamp() AS now)
SELECT {holding}, {is_standby},
       CASE WHEN isfinite(lease.expires_at)
            THEN (extract(epoch FROM lease.expires_at) * 1000000)::bigint END AS expires_micros
  FROM here CROSS JOIN {line} AS line
       CROSS JOIN unnest($1) WITH ORDINALITY AS asked (election, place)
       LEFT JOIN {leases} AS lease ON lease.election = asked.election,
       LATERAL (SELECT {grace_end} AS until) AS vacancy
 ORDER BY asked.place
