-- Stores an operator's request for one tenure. KEYS: lease, record; ARGV: token, request
-- Gives whether that tenure is current.
if not string.match(lease_of(KEYS[1], KEYS[2]) or '', '^' .. ARGV[1] .. ' ') then return 0 end
if request_for(KEYS[2], ARGV[1]) ~= 'evict' then
  redis.call('HSET', KEYS[2], 'request', ARGV[1] .. ' ' .. ARGV[2])
end
return 1
