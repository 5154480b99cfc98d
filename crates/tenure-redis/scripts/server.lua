-- The prelude of the scripts that only a primary may run.

-- Redis 5 and 6 replicate what a script does, not the script, only when asked to.
if redis.replicate_commands then redis.replicate_commands() end

-- A replica takes writes with replica-read-only no, and its reads may be stale.
local replication = redis.call('INFO', 'replication')
if (string.match(replication, 'role:([%w-]+)') or 'master') ~= 'master' then
  return redis.error_reply('READONLY this server is not a primary')
end

-- Names this start of this server as a primary. A restart changes the run id; a promotion, of
-- whatever server, changes the replication id. Empty when it does not tell.
local function server()
  local run = string.match(redis.call('INFO', 'server'), 'run_id:(%w+)')
  if not run then return '' end
  return run .. '-' .. (string.match(replication, 'master_replid:(%w+)') or '')
end

-- The server's wall clock in microseconds.
local function micros()
  local time = redis.call('TIME')
  return tonumber(time[1]) * 1000000 + tonumber(time[2])
end

-- An operator's request for the tenure with this token, or false if its holder reads no requests.
local function request_for(record_key, token)
  return string.match(redis.call('HGET', record_key, 'request') or '', '^' .. token .. ' (.*)') or false
end

-- For how many milliseconds nobody may be elected yet. Another start of the server, or the same
-- one before it was flushed, may have granted a lease whose record is lost; its holder may believe
-- in it for as long as any lease lasts. The wait is counted from the moment at which this start was
-- first seen by anybody. A clock that was set back starts it again. Also gives whether Tenure's data
-- was missing then.
local function quiet(witness, name, longest, now)
  local known = redis.call('HMGET', witness, 'server', 'since', 'empty')
  local since, empty = tonumber(known[2]), known[3]
  if known[1] ~= name or not since or since > now then
    since, empty = now, known[1] and '0' or '1'
    redis.call('HSET', witness, 'server', name, 'since', string.format('%.0f', now), 'empty', empty)
  end
  return math.ceil(math.max(0, since / 1000 + longest - now / 1000)), empty == '1'
end
