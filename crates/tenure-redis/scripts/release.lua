-- Ends a tenure whose work has stopped, and keeps the election for a named candidate a while.
-- KEYS: lease, next, record; ARGV: token, process, session, successor or '', for how many ms, channel
-- Gives whether it was held.
local head = ARGV[1] .. ' ' .. ARGV[2] .. ' ' .. ARGV[3] .. ' '
if string.sub(lease_of(KEYS[1], KEYS[3]) or '', 1, #head) ~= head then return 0 end
-- A full server can still let go; then anybody may be next.
if ARGV[4] ~= '' then redis.pcall('SET', KEYS[2], ARGV[4], 'PX', ARGV[5]) end
vacate(KEYS[1], KEYS[3], ARGV[1])
redis.pcall('PUBLISH', ARGV[6], '')
return 1
