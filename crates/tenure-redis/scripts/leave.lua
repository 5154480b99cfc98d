-- Ends whatever a session may hold of these elections: an answer may have been lost.
-- KEYS: lease, record, lease, record, ...; ARGV: process, session, then one channel for each lease
for at = 1, #KEYS / 2 do
  local lease_key, record_key = KEYS[2 * at - 1], KEYS[2 * at]
  local token, owner = string.match(lease_of(lease_key, record_key) or '', '^(%d+) (%d+ %d+) ')
  if owner == ARGV[1] .. ' ' .. ARGV[2] then
    vacate(lease_key, record_key, token)
    redis.pcall('PUBLISH', ARGV[at + 2], '')
  end
end
return 1
