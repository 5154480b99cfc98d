-- Reads the marks of elections. KEYS: lease, record, lease, record, ...
-- Gives for each election: token, paused, lease, request, then its standbys. What is absent is false.
local now, answer = micros(), {}
for at = 1, #KEYS, 2 do
  local lease, record = lease_of(KEYS[at], KEYS[at + 1]), redis.call('HMGET', KEYS[at + 1], 'token', 'paused')
  local marks = { record[1], record[2], lease, lease and request_for(KEYS[at + 1], string.match(lease, '^%d+')) }
  local fields = redis.call('HGETALL', KEYS[at + 1])
  for field = 1, #fields, 2 do
    local standby = string.find(fields[field], '^standby ') and fields[field + 1]
    if standby and tonumber(string.match(standby, '^%d+')) > now then marks[#marks + 1] = standby end
  end
  answer[#answer + 1] = marks
end
return answer
