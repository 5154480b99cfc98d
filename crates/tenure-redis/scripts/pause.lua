-- Pauses or resumes an election. KEYS: record; ARGV: 1 to pause, channel
if ARGV[1] == '1' then redis.call('HSET', KEYS[1], 'paused', 1) else redis.call('HDEL', KEYS[1], 'paused') end
redis.pcall('PUBLISH', ARGV[2], '')
return 1
