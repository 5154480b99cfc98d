-- Says which start of the server this is, and notes that it was seen.
-- KEYS: witness. ARGV: 1 for a reader, which notes nothing; 1 under Sentinel.
-- Gives: name, and why it could not be noted, if so.
local name = server()
if name == '' or ARGV[1] == '1' then return { name } end
-- Only Redis 7 and later can tell without a write.
if redis.acl_check_cmd then
  local is_known, is_allowed = pcall(redis.acl_check_cmd, 'HSET', KEYS[1], 'server', name)
  if is_known and not is_allowed then return redis.error_reply('NOPERM this user may not write') end
end
-- A server that is full or read-only says so here; holders must be able to renew.
local noted, why = pcall(function()
  if ARGV[2] == '1' then note_promotion(KEYS[1], name, micros()) end
  quiet(KEYS[1], name, eviction(), 0, micros())
end)
if noted then return { name } end
if type(why) == 'table' then why = why.err end
return { name, tostring(why) }
