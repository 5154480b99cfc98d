-- Reads the run record of a job, or replaces it if it is unchanged. An empty new record removes it.
-- KEYS: runs; ARGV: nothing to read, or the new record and, if one exists, the expected one
-- Returns the record when reading, and 1 or 0 when replacing.
local stored = redis.call('GET', KEYS[1])
if #ARGV == 0 then return stored end
if stored ~= (ARGV[2] or false) then return 0 end
if ARGV[1] == '' then redis.call('DEL', KEYS[1]) else redis.call('SET', KEYS[1], ARGV[1]) end
return 1
