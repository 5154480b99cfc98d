-- Replaces a run record if it is unchanged. It is a row of the table of slots, so it needs no further rights.
-- $1 longest wait for a lock, $2 key, $3 new record, $4 expected record, or NULL if there is none
WITH here AS MATERIALIZED ({here})
INSERT INTO {slots} AS before (election, slot, token)
SELECT $2, $3, 0 FROM here
ON CONFLICT (election) DO UPDATE SET slot = EXCLUDED.slot WHERE before.slot = $4
RETURNING 1
