-- Stores an operator's request for one tenure. A held lease has no reservation, so that column is free.
-- $1 longest wait for a lock, $2 election, $3 token, $4 request
WITH here AS MATERIALIZED ({here})
UPDATE {leases} AS lease
   SET reserved_for = CASE WHEN lease.reserved_for = 'evict' THEN 'evict' ELSE $4 END
  FROM here
 WHERE lease.election = $2 AND lease.token = $3 AND lease.expires_at > here.now
RETURNING true AS is_written
