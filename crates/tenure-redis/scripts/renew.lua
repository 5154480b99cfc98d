-- Extends the holds of one session.
-- KEYS: witness, then lease, record, lease, record, ...; ARGV: server, process, session, ttl in ms,
-- then their tokens.
-- Gives {'moved', server} or {'renewed', then for each the request, or false if it is not held}.
local name = server()
if name ~= ARGV[1] then return { 'moved', name } end
local owner = ' ' .. ARGV[2] .. ' ' .. ARGV[3] .. ' '
local answer = { 'renewed' }
for at = 1, #ARGV - 4 do
  local token, lease_key = ARGV[at + 4], KEYS[2 * at]
  local head = token .. owner
  local is_held = redis.call('GETRANGE', lease_key, 0, #head - 1) == head
  if is_held then redis.call('PEXPIRE', lease_key, ARGV[4]) end
  answer[at + 1] = is_held and (request_for(KEYS[2 * at + 1], token) or '')
end
return answer
