-- $1 prefix of the names, $2 last key of the previous page, $3 suffix of the kind of record
SELECT election, slot FROM {slots}
 WHERE election > $2 AND starts_with(election, $1) AND election LIKE '%' || $3
 ORDER BY election
