-- Extends the holds of one session.
-- KEYS: witness, then lease, record, lease, record, ...; ARGV: server, process, session, ttl in ms,
-- then their tokens.
-- Gives {'moved', server} or {'renewed', then for each the request, or false if it is not held}.
local name = server()
if name ~= ARGV[1] then return { 'moved', name } end
local owner = ' ' .. ARGV[2] .. ' ' .. ARGV[3] .. ' '
local now, answer, has_renewed = micros(), { 'renewed' }, false
for at = 1, #ARGV - 4 do
  local token, lease_key, record_key = ARGV[at + 4], KEYS[2 * at], KEYS[2 * at + 1]
  local head, lease = token .. owner, redis.call('GET', lease_key) or copy_of(record_key)
  local is_held = lease and string.sub(lease, 1, #head) == head
  if is_held then extend(lease_key, record_key, lease, ARGV[4], now) end
  has_renewed = has_renewed or is_held
  answer[at + 1] = is_held and (request_for(record_key, token) or '')
end
-- The witness must show that these leases may be evicted.
local evicts = has_renewed and eviction()
if evicts then quiet(KEYS[1], name, evicts, 0, now) end
return answer
