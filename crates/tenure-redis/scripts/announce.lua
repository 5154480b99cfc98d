-- Lists a standby in the form of a lease, with its expiry in place of the token. Returns 1 if an ordinary standby waits too.
-- KEYS: record; ARGV: process, session, candidate, value, lifetime in ms or 0 to withdraw, most standbys,
-- and the shortest lifetime of an ordinary standby
-- The field includes the id, because the clients of an agent share a session.
local own, lifetime = table.concat({ 'standby', ARGV[1], ARGV[2], ARGV[3] }, ' '), tonumber(ARGV[5])
if lifetime == 0 then
  redis.call('HDEL', KEYS[1], own)
  return 0
end
local now, others, fields = micros(), 0, redis.call('HGETALL', KEYS[1])
local has_slow_rival = 0
for at = 1, #fields, 2 do
  if fields[at] ~= own and string.find(fields[at], '^standby ') then
    if tonumber(string.match(fields[at + 1], '^%d+')) > now then
      others = others + 1
      local ttl = string.match(fields[at + 1], '^%d+ %d+ %d+ (%d+) ')
      if ttl and tonumber(ttl) >= tonumber(ARGV[7]) then has_slow_rival = 1 end
    else
      redis.call('HDEL', KEYS[1], fields[at])
    end
  end
end
if others >= tonumber(ARGV[6]) then return has_slow_rival end
local expiry, since = string.match(redis.call('HGET', KEYS[1], own) or '', '^(%d+) %d+ %d+ %d+ (%d+) ')
if not expiry or tonumber(expiry) <= now then since = now end
local head = string.format('%.0f %s %s %s %.0f ', now + lifetime * 1000, ARGV[1], ARGV[2], ARGV[5], since)
redis.call('HSET', KEYS[1], own, head .. ARGV[3] .. '\n' .. ARGV[4])
return has_slow_rival
