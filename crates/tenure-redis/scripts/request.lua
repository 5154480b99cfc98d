-- Stores an operator's request for one tenure. KEYS: lease, record; ARGV: token, request
-- Gives whether that tenure is current.
local head, rest = string.match(lease_of(KEYS[1], KEYS[2]) or '', '^(' .. ARGV[1] .. ' %d+ )%d+( .*)')
if not head then return 0 end
local before = request_for(KEYS[2], ARGV[1])
if not before then
  -- Releases up to 0.1.7 read no requests. Under a later session number, their holder can neither
  -- renew nor release, and the lease runs out.
  local left = redis.call('PTTL', KEYS[1])
  if left < 0 then left = tonumber(string.match(rest, '%d+')) end
  redis.call('SET', KEYS[1], head .. '4294967295' .. rest, 'PX', left + 1)
end
if before ~= 'evict' then redis.call('HSET', KEYS[2], 'request', ARGV[1] .. ' ' .. ARGV[2]) end
return 1
