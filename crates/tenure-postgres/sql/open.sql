-- $1 longest wait for a lock, $2 ttl in ms, $3 and $4 as $8 and $9 of acquire.sql
WITH here AS MATERIALIZED ({here}),
     last_used AS (SELECT $3 AS lineage, $4 AS micros),
     {record_failover}
SELECT here.lineage, (extract(epoch FROM here.now) * 1000000)::bigint AS now_micros FROM here
