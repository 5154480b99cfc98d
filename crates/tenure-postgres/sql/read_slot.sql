-- $1 key. There is always a row, so that a standby is recognised.
SELECT slot, token, slot IS NOT NULL AS there, {is_standby}
  FROM (SELECT) AS one LEFT JOIN {slots} ON election = $1
