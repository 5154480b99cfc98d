-- $1 longest wait for a lock, $2 ttl in ms
WITH here AS MATERIALIZED ({here}),
     {record_failover}
SELECT here.lineage FROM here
