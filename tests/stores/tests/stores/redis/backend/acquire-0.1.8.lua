-- server.lua and acquire.lua of release 0.1.8. Do not edit.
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

-- Contends for one election.
-- KEYS: witness, lease, record, next, longest
-- ARGV: server, process, session, candidate, value, ttl in ms, floor of the token, channel, the
-- longest lease of any candidate, and the longest that this one has seen, in ms
-- Gives {'moved', server}, {'quiet', ms}, {'shorter', ms}, {'evicts', policy}, or
-- {'stands', now, token, lease, again in ms}. A vacancy in the grace period has 'empty' or
-- 'restarted' in place of 'stands'.
local witness, lease_key, record_key, next_key = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local longest_key, longest = KEYS[5], tonumber(ARGV[9])
local day = 86400000
local process, session, candidate = ARGV[2], ARGV[3], ARGV[4]
local ttl = tonumber(ARGV[6])

local name = server()
if name ~= ARGV[1] then return { 'moved', name } end

local now = micros()
local record = redis.call('HMGET', record_key, 'token', 'ttl', 'paused')
local last = tonumber(record[1])
-- The record knows of leases that versions without a bound have granted.
local forgotten = math.max(longest, tonumber(ARGV[10]), tonumber(record[2]) or 0)
local wait, was_empty = quiet(witness, name, forgotten, now)

-- A candidate that expects shorter leases than there are would lead too early once data is lost:
-- all candidates must say the same. What nobody says any more is forgotten.
local function expects_too_little()
  local stated = tonumber(redis.call('GET', longest_key) or 0)
  if stated > longest then return stated end
  if stated < longest or redis.call('PTTL', longest_key) < day / 2 then
    redis.call('SET', longest_key, longest, 'PX', day)
  end
end

-- How long a key lasts yet, in ms. One that seems to last much longer than it was made for is cut: the
-- clock was set back, or this server was promoted and is behind the one that made it.
local function lasts(key, made_for)
  local left = redis.call('PTTL', key)
  if left < 0 or left > made_for * 1.5 then
    redis.call('PEXPIRE', key, made_for)
    left = made_for
  end
  return left + 1
end

local lease = redis.call('GET', lease_key)
if lease then
  local token, holder, its, its_ttl = string.match(lease, '^(%d+) (%d+) (%d+) (%d+) ')
  last = math.max(last or 0, tonumber(token))
  -- Nothing runs under an older session of a process that contends under a later one.
  if holder == process and tonumber(its) <= tonumber(session) then
    -- What a former start of the server knew of it may be out of date.
    if wait > 0 then return { 'quiet', wait } end
    if its == session then
      redis.call('PEXPIRE', lease_key, ttl)
      return { 'stands', now, last, lease, ttl }
    end
  else
    local others = expects_too_little()
    if others then return { 'shorter', others } end
    return { 'stands', now, last, lease, math.max(lasts(lease_key, tonumber(its_ttl)), wait) }
  end
else
  local others = expects_too_little()
  if others then return { 'shorter', others } end
  if wait > 0 then return { was_empty and 'empty' or 'restarted', now, last or false, false, wait } end
  -- CONFIG SET can turn eviction on at any time. The lease may then be missing while its holder works.
  local memory = redis.call('INFO', 'memory')
  local policy = string.match(memory, 'maxmemory_policy:([%w-]+)')
  if string.match(memory, '\nmaxmemory:[1-9]') and policy ~= 'noeviction' then
    return { 'evicts', policy or '' }
  end
  local reserved = redis.call('GET', next_key)
  if reserved and reserved ~= candidate then
    -- It is kept for a part of a lease.
    return { 'stands', now, last or false, false, lasts(next_key, math.ceil(longest / 2)) }
  end
end
if record[3] then return { 'stands', now, last or false, lease, ttl } end

-- The token, and with it the mark that shuts out every lower one, rise before anybody is told.
local token = math.max((last or 0) + 1, tonumber(ARGV[7]) + 1, now)
local text = string.format('%.0f', token)
lease = table.concat({ text, process, session, ttl, string.format('%.0f', now), candidate }, ' ')
lease = lease .. '\n' .. ARGV[5]
-- Versions without a bound wait after a restart for as long as the record says. The empty
-- request shows that this holder reads requests.
redis.call('HSET', record_key, 'token', text, 'ttl', math.max(ttl, longest), 'request', text .. ' ')
redis.call('SET', lease_key, lease, 'PX', ttl)
redis.call('DEL', next_key)
-- Only a hint: a user who may not send it leads all the same.
redis.pcall('PUBLISH', ARGV[8], '')
return { 'stands', now, token, lease, ttl }
