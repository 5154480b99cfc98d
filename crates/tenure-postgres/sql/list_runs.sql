-- $1 prefix of the names, $2 last key of the previous page
SELECT election, slot FROM {slots}
 WHERE election > $2 AND starts_with(election, $1) AND election LIKE '%!runs'
 ORDER BY election
