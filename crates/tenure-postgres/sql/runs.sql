-- Replaces a run record if it is unchanged. It is a row of the table of slots, so it needs no further rights.
-- $1 longest wait for a lock, $2 key, $3 new record, $4 expected record, or NULL if there is none
WITH here AS MATERIALIZED ({here}),
-- Rows cannot be deleted, so a new record takes the row of one that was removed.
unused AS MATERIALIZED (
    SELECT election FROM here, {slots} AS removed
     WHERE $4 IS NULL AND election > '!forgotten ' AND election < '!forgotten!'
       AND NOT EXISTS (SELECT FROM {slots} WHERE election = $2)
     ORDER BY election LIMIT 1 FOR UPDATE OF removed SKIP LOCKED
),
reused AS (UPDATE {slots} SET election = $2, slot = $3 WHERE election = (SELECT election FROM unused) RETURNING 1),
inserted AS (
    INSERT INTO {slots} (election, slot, token) SELECT $2, $3, 0 FROM here WHERE $4 IS NULL AND NOT EXISTS (SELECT FROM unused)
    ON CONFLICT (election) DO NOTHING RETURNING 1
),
updated AS (UPDATE {slots} SET slot = $3 FROM here WHERE election = $2 AND slot = $4 RETURNING 1)
SELECT true AS is_written FROM reused UNION ALL SELECT true FROM inserted UNION ALL SELECT true FROM updated
