-- $1 how the names begin, $2 the last name of the previous page, $3 maximum number. '~' sorts after every character of a key.
SELECT election FROM {leases}
 WHERE election >= $1 AND election > $2 AND election < $1 || '~' AND strpos(election, '!') = 0
 ORDER BY election LIMIT $3
