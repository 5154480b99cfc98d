-- Removes unused names, and raises the floor to their tokens. Gives their number.
-- KEYS: witness, then for each name its record and the keys that keep it; ARGV: age in ms, keys for each name
local before, stride, evicts = micros() - ARGV[1] * 1000, tonumber(ARGV[2]), eviction()
local floor, unused = tonumber(redis.call('HGET', KEYS[1], 'floor') or 0), {}
for at = 2, #KEYS, stride do
  local token, expiry, paused = unpack(redis.call('HMGET', KEYS[at], 'token', 'until', 'paused'))
  if token and not paused and math.max(token, expiry or 0) < before
      and redis.call('EXISTS', unpack(KEYS, at + 1, at + stride - 1)) == 0 and select(2, queue(KEYS[at])) == 0
      -- A holder that keeps no copy may still be working under an evicted lease.
      and (not evicts or select(2, copy_of(KEYS[at]))) then
    floor, unused[#unused + 1] = math.max(floor, token), KEYS[at]
  end
end
if #unused == 0 then return 0 end
-- A full server accepts DEL, and then lets the script go on.
local removed = redis.call('DEL', unpack(unused))
redis.call('HSET', KEYS[1], 'floor', string.format('%.0f', floor))
return removed
