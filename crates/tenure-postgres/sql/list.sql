-- $1 how their names begin, $2 maximum number, or NULL
SELECT election FROM {leases} WHERE election >= $1 AND starts_with(election, $1) AND strpos(election, '!') = 0 LIMIT $2
