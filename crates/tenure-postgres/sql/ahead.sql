-- How many waiters for a lock have an older place than this process; all of them if it has none.
-- A place that seems to last too long dates from before the clock was set back.
WITH places AS MATERIALIZED (
    SELECT process, since FROM {leases}
     WHERE election > {lock} || '!standby' AND election < {lock} || '!standbz' AND ttl_ms = {place_ms}
       AND expires_at BETWEEN here.now AND here.now + {place_ms} * interval '1.5 milliseconds'
)
SELECT count(*) FROM places WHERE since < ALL (SELECT since FROM places WHERE process = {waiter})
