-- Lists a standby in the form of a lease, with its expiry in place of the token.
-- KEYS: record; ARGV: process, session, candidate, value, lifetime in ms or 0 to withdraw, most standbys
-- The field includes the id, because the clients of an agent share a session.
local own, lifetime = table.concat({ 'standby', ARGV[1], ARGV[2], ARGV[3] }, ' '), tonumber(ARGV[5])
if lifetime == 0 then return redis.call('HDEL', KEYS[1], own) end
local now, others, fields = micros(), 0, redis.call('HGETALL', KEYS[1])
for at = 1, #fields, 2 do
  if fields[at] ~= own and string.find(fields[at], '^standby ') then
    if tonumber(string.match(fields[at + 1], '^%d+')) > now then
      others = others + 1
    else
      redis.call('HDEL', KEYS[1], fields[at])
    end
  end
end
local expiry, since = string.match(redis.call('HGET', KEYS[1], own) or '', '^(%d+) %d+ %d+ %d+ (%d+) ')
local is_listed = expiry and tonumber(expiry) > now
if not is_listed and others >= tonumber(ARGV[6]) then return 0 end
-- A place keeps its age, unless it has expired or the clock was set back.
since = is_listed and math.min(since, now) or now
local head = string.format('%.0f %s %s %s %.0f ', now + lifetime * 1000, ARGV[1], ARGV[2], ARGV[5], since)
return redis.call('HSET', KEYS[1], own, head .. ARGV[3] .. '\n' .. ARGV[4])
