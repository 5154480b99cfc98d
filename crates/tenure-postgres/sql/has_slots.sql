-- $1 longest wait for a lock, $2 table. A statement that names a locked table blocks while it is parsed, before it can
-- set its own timeout. pg_relation_size takes the lock afterwards, so this check fails in its place.
WITH here AS MATERIALIZED (SELECT set_config('lock_timeout', $1, true))
SELECT pg_relation_size(to_regclass($2)) IS NOT NULL AS there, {is_standby} FROM here
