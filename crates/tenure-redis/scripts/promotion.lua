-- Restarts the grace period if Sentinel has promoted this server since the last call. Sentinel takes
-- about ten seconds to demote a former primary. A promotion within that time changes no id, and shows
-- only in the statistics of its command. They include the duration, so they differ even after a
-- CONFIG RESETSTAT.
local function note_promotion(witness, name, now)
  local statistics, calls = redis.call('INFO', 'commandstats'), ''
  for _, command in ipairs({ 'slaveof', 'replicaof' }) do
    calls = calls .. (string.match(statistics, 'cmdstat(_' .. command .. ':calls=[1-9]%d*,usec=%d+)') or '')
  end
  local known = redis.call('HGET', witness, 'promotions') or ''
  if known == name .. calls then return end
  redis.call('HSET', witness, 'promotions', name .. calls)
  -- Another name has its own grace period. Releases up to 0.1.9 start it without writing this field.
  if calls ~= '' and string.sub(known, 1, #name) == name then
    redis.call('HSET', witness, 'since', string.format('%.0f', now), 'empty', '0')
  end
end
