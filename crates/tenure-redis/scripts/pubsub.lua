-- Whether this user may publish and subscribe. ARGV: a channel that nobody listens to.
if type(redis.pcall('PUBLISH', ARGV[1], '')) ~= 'number' then return 0 end
-- Only Redis 7 and later can tell a script about a command that scripts cannot run.
if not redis.acl_check_cmd then return 1 end
local is_known, is_allowed = pcall(redis.acl_check_cmd, 'SUBSCRIBE', ARGV[1])
return (is_known and is_allowed) and 1 or 0
