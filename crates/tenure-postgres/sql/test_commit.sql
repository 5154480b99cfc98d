-- $1 longest wait for a lock. Locking a row changes nothing and blocks no update, but it is logged, so the commit waits for
-- the synchronous standbys. No timeout ends that wait, so the advisory lock allows only one such commit at a time.
WITH here AS MATERIALIZED ({here}),
     turn AS MATERIALIZED (SELECT pg_advisory_xact_lock(hashtextextended('{line}', 0)) FROM here)
SELECT 1 FROM turn, {line} AS line FOR KEY SHARE OF line
