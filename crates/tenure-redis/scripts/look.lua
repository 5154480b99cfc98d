-- How elections stand. KEYS: witness, longest, lease, record, lease, record, ...
-- ARGV, for a waiter for locks: its process, and the lifetime of a place in ms
-- Gives the clock, then for each election: token, lease, again in ms (-1: nothing to wait for), position.
local time = redis.call('TIME')
local answer = { tonumber(time[1]) * 1000000 + tonumber(time[2]) }
-- A vacancy lasts at least as long as the grace period.
local since, copy = unpack(redis.call('HMGET', KEYS[1], 'since', 'longest'))
local longest = tonumber(redis.call('GET', KEYS[2]) or copy or 0)
local grace = math.min(longest, math.ceil(((since or 0) - answer[1]) / 1000 + longest))
for at = 3, #KEYS, 2 do
  local lease, left = lease_of(KEYS[at], KEYS[at + 1])
  local token = tonumber(redis.call('HGET', KEYS[at + 1], 'token'))
  local again = grace > 0 and grace or -1
  if lease then
    again = left
    -- One without an end is nothing to wait for.
    if again >= 0 then again = again + 1 end
    token = math.max(token or 0, tonumber(string.match(lease, '^(%d+)')))
  end
  local ahead = ARGV[1] and queue(KEYS[at + 1], ARGV[1], ARGV[2]) or 0
  answer[#answer + 1] = { token or false, lease, again, ahead + 1 }
end
return answer
