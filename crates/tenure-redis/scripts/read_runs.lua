-- Reads the run records of several jobs.
-- KEYS: runs, for each job
return redis.call('MGET', unpack(KEYS))
