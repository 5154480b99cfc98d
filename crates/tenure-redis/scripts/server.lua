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

-- What a full server evicts: nothing (false), the keys with an expiry ('volatile'), or 'all'. Also
-- gives the policy. CONFIG SET can change it at any time.
local function eviction()
  local memory = redis.call('INFO', 'memory')
  local policy = string.match(memory, 'maxmemory_policy:([%w-]+)') or ''
  if policy == 'noeviction' or not string.find(memory, '\nmaxmemory:[1-9]') then return false end
  return string.match(policy, '^volatile') or 'all', policy
end

-- The record has no expiry, so its copy of the last lease survives a volatile-* policy. A copy that
-- is only a token names no holder. Gives the lease or false, and the ms that are left; or no number if
-- the last holder kept no copy, as releases up to 0.1.8 do not.
local function copy_of(record_key)
  local token, copy, expiry = unpack(redis.call('HMGET', record_key, 'token', 'lease', 'until'))
  if token and token ~= string.match(copy or '', '^%d+') then return false end
  local left = expiry and math.ceil((expiry - micros()) / 1000) or 0
  return left > 0 and copy ~= token and copy, left
end

-- Like copy_of, but prefers the lease's own key.
local function lease_of(lease_key, record_key)
  local lease = redis.call('GET', lease_key)
  if lease then return lease, redis.call('PTTL', lease_key) end
  return copy_of(record_key)
end

-- Sets the expiry of a lease and of its copy, and restores an evicted key. A full server accepts
-- PEXPIRE, and lets a script go on once it has begun to write.
local function extend(lease_key, record_key, lease, ttl, now)
  if redis.call('PEXPIRE', lease_key, ttl) == 0 then redis.call('SET', lease_key, lease, 'PX', ttl) end
  redis.call('HSET', record_key, 'until', string.format('%.0f', now + ttl * 1000))
end

-- Ends a lease whose work has stopped.
local function vacate(lease_key, record_key, token)
  redis.call('DEL', lease_key)
  redis.call('HSET', record_key, 'lease', token, 'until', 0)
end

-- How many waiters for a lock have an older place than this process; all of them if it has none. Also
-- gives the number of standbys. A place is a standby whose lifetime is place_ms. One that seems to last
-- too long dates from before the clock was set back.
local function queue(record_key, process, place_ms)
  local now, fields, places, own_since, count = micros(), redis.call('HGETALL', record_key), {}, math.huge, 0
  for at = 1, #fields, 2 do
    local expiry, its, lifetime, since = string.match(fields[at + 1], '^(%d+) (%d+) %d+ (%d+) (%d+) ')
    if expiry and string.find(fields[at], '^standby ') and tonumber(expiry) > now then
      count = count + 1
      if lifetime == place_ms and expiry - now <= place_ms * 1500 then
        places[#places + 1] = tonumber(since)
        if its == process then own_since = math.min(own_since, tonumber(since)) end
      end
    end
  end
  local ahead = 0
  for _, since in ipairs(places) do
    if since < own_since then ahead = ahead + 1 end
  end
  return ahead, count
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
local function quiet(witness, name, evicts, longest, now)
  -- Releases up to 0.1.8 read no copies. When eviction is turned off, they must find another name, and wait.
  if evicts then name = name .. '-evicts-' .. evicts end
  local known = redis.call('HMGET', witness, 'server', 'since', 'empty')
  local since, empty = tonumber(known[2]), known[3]
  if known[1] ~= name or not since or since > now then
    since, empty = now, known[1] and '0' or '1'
    redis.call('HSET', witness, 'server', name, 'since', string.format('%.0f', now), 'empty', empty)
  end
  return math.ceil(math.max(0, since / 1000 + longest - now / 1000)), empty == '1'
end
