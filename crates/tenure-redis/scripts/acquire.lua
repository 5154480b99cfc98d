-- Contends for one election.
-- KEYS: witness, lease, record, next, longest
-- ARGV: server, process, session, candidate, value, ttl in ms, floor of the token, channel, the
-- longest lease of any candidate, and the longest that this one has seen, in ms; 1 under Sentinel;
-- and for a waiter for a lock, the lifetime of a place in ms
-- Gives {'moved', server}, {'quiet', ms}, {'shorter', ms}, {'evicts', policy}, or
-- {'stands', now, token, lease, again in ms, position}. A vacancy in the grace period has 'empty' or
-- 'restarted' in place of 'stands', and one after a holder without a copy has 'uncopied'.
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
local evicts, policy = eviction()
if ARGV[11] == '1' then note_promotion(witness, name, now) end
local wait, was_empty = quiet(witness, name, evicts, forgotten, now)

-- A candidate that expects shorter leases than there are would lead too early once data is lost:
-- all candidates must say the same. What nobody says any more is forgotten.
local function expects_too_little()
  local copy = redis.call('HMGET', witness, 'longest', 'longest until')
  local copy_left = ((copy[2] or 0) - now) / 1000
  local stated = tonumber(redis.call('GET', longest_key) or (evicts and copy_left > 0 and copy[1]) or 0)
  if stated > longest then return stated end
  if stated < longest or tonumber(copy[1]) ~= longest or copy_left < day / 2 then
    redis.call('SET', longest_key, longest, 'PX', day)
    redis.call('HSET', witness, 'longest', longest, 'longest until', string.format('%.0f', now + day * 1000))
  end
end

-- An expiry that is much further away than it was made for is cut: the clock was set back, or this
-- server was promoted and is behind the one that made it.
local function is_too_long(left, made_for)
  return left < 0 or left > made_for * 1.5
end

-- The position is 0 if the candidate would be kept out even if it were first.
local ahead = ARGV[12] and queue(record_key, process, ARGV[12]) or 0
local position = (record[3] or wait > 0) and 0 or ahead + 1

local lease, left = lease_of(lease_key, record_key)
if lease then
  local token, holder, its, its_ttl, id_and_value = string.match(lease, '^(%d+) (%d+) (%d+) (%d+) %d+ (.*)')
  last = math.max(last or 0, tonumber(token))
  -- An agent's clients share a session, and the request of a former client can arrive late.
  local is_own = its == session and id_and_value == candidate .. '\n' .. ARGV[5]
  -- Nothing runs under an older session of a process that contends under a later one.
  if holder == process and (is_own or tonumber(its) < tonumber(session)) then
    -- What a former start of the server knew of it may be out of date.
    if wait > 0 then return { 'quiet', wait } end
    if is_own then
      extend(lease_key, record_key, lease, ttl, now)
      return { 'stands', now, last, lease, ttl, 1 }
    end
  else
    local others = expects_too_little()
    if others then return { 'shorter', others } end
    if is_too_long(left, its_ttl) then
      left = its_ttl
      extend(lease_key, record_key, lease, left, now)
    end
    return { 'stands', now, last, lease, math.max(left + 1, wait), position }
  end
else
  local others = expects_too_little()
  if others then return { 'shorter', others } end
  if evicts == 'all' then return { 'evicts', policy } end
  -- The last holder kept no copy, so it may still be working under an evicted lease. It cannot renew that.
  if (evicts and not left) or (left or 0) > forgotten * 1.5 then
    left = forgotten
    redis.call('HSET', record_key, 'lease', record[1], 'until', string.format('%.0f', now + left * 1000))
  end
  if wait > 0 then return { was_empty and 'empty' or 'restarted', now, last or false, false, wait, 0 } end
  if (left or 0) > 0 then return { 'uncopied', now, last, false, left, 0 } end
  local reserved = redis.call('GET', next_key)
  if reserved and reserved ~= candidate then
    -- It is kept for a part of a lease.
    left = redis.call('PTTL', next_key)
    if is_too_long(left, longest / 2) then
      left = math.ceil(longest / 2)
      redis.call('PEXPIRE', next_key, left)
    end
    return { 'stands', now, last or false, false, left + 1, position }
  end
  -- The queue can refuse a grant, and never allows one. A handover goes before it.
  if ahead > 0 and not reserved then return { 'stands', now, last or false, false, ttl, position } end
end
if record[3] then return { 'stands', now, last or false, lease, ttl, position } end

-- The token, and with it the mark that shuts out every lower one, rise before anybody is told.
-- A name without a token may have been removed by sweep.lua.
local token = math.max((last or redis.call('HGET', witness, 'floor') or 0) + 1, tonumber(ARGV[7]) + 1, now)
local text = string.format('%.0f', token)
lease = table.concat({ text, process, session, ttl, string.format('%.0f', now), candidate }, ' ')
lease = lease .. '\n' .. ARGV[5]
-- Versions without a bound wait after a restart for as long as the record says. The empty
-- request shows that this holder reads requests.
redis.call('HSET', record_key, 'token', text, 'ttl', math.max(ttl, longest), 'request', text .. ' ', 'lease', lease)
redis.call('SET', lease_key, lease)
extend(lease_key, record_key, lease, ttl, now)
redis.call('DEL', next_key)
-- Only a hint: a user who may not send it leads all the same.
redis.pcall('PUBLISH', ARGV[8], '')
return { 'stands', now, token, lease, ttl, 1 }
