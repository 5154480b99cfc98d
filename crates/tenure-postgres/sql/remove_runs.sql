-- Removes a run record if it is unchanged. Users have no DELETE privilege, so the row is emptied and gets a key that nothing reads.
-- The next new record reuses it.
-- $1 longest wait for a lock, $2 key, $3 expected record
WITH here AS MATERIALIZED ({here})
UPDATE {slots} SET election = '!forgotten ' || extract(epoch FROM here.now) || ' ' || txid_current(), slot = ''
  FROM here WHERE election = $2 AND slot = $3
RETURNING true AS is_written
