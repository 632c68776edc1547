local _, ready, later, claimed, failed, added = unpack(KEYS)
if ARGV[1] == 'dead' then return {count_until(failed, clock() - ARGV[2]), '0'} end
if ARGV[1] == 'stored' then
  local found = redis.call('HSCAN', items, ARGV[2], 'MATCH', 'p:*', 'COUNT', 64)
  return {#found[2] / 2, found[1]}
end
local done = tonumber(redis.call('HGET', items, 'done')) or 0
local function count(key) return redis.call('ZCARD', key) end
local reply = {redis.call('LLEN', ready), count(later), count(claimed), count(failed), done}
if ARGV[1] == 'fields' then
  local fields, listed = redis.call('HLEN', items), reply[1] + reply[2] + reply[3] + reply[4]
  for _, field in ipairs({'fence', 'done', 'turn', 'alone', 'was_alone', 'suspects'}) do
    fields = fields - redis.call('HEXISTS', items, field)
  end
  -- An item has a payload and as a rule a state. Its claim has two more fields.
  fields = fields - 2 * reply[3]
  return fields > 2 * listed and 1 or fields < listed and -1 or 0
end
local now = clock()
local due, oldest = count_due(later, claimed, now)
reply[6] = reply[1] + due
local _, _, suspect, limit = first_later(later, now)
reply[7] = suspect and count_until(later, limit) or 0
if not ARGV[1] then return reply end
if math.max(unpack(reply)) == 0 and not redis.call('GET', added) then return 0 end
oldest = math.min(oldest, tonumber(redis.call('ZRANGE', claimed, 0, 0, 'WITHSCORES')[2]) or math.huge)
if oldest > now then oldest = math.huge end
-- The first item need not be the oldest, because items that are given back go to the front.
for at = 0, math.min(reply[1], 256) - 1 do
  local since = select(3, read_state(redis.call('HGET', items, 'a:' .. redis.call('LINDEX', ready, at))))
  oldest = math.min(oldest, tonumber(string.match(since, '^%d+')) or math.huge)
end
reply[8] = oldest < math.huge and math.max(now - oldest, 0) or -1
return reply
