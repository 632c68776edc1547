local _, ready, later, claimed, failed, added = unpack(KEYS)
local done = tonumber(redis.call('HGET', items, 'done')) or 0
local function count(key) return redis.call('ZCARD', key) end
local reply = {redis.call('LLEN', ready), count(later), count(claimed), count(failed), done}
if not ARGV[1] then return reply end
if math.max(unpack(reply)) == 0 and not redis.call('GET', added) then return 0 end
local now = clock()
local function first(key) return tonumber(redis.call('ZRANGE', key, 0, 0, 'WITHSCORES')[2]) or math.huge end
local oldest = math.min(first(later), first(claimed))
if oldest > now then oldest = math.huge end
-- The first item need not be the oldest, because items that are given back go to the front.
for at = 0, math.min(reply[1], 256) - 1 do
  local since = select(3, read_state(redis.call('HGET', items, 'a:' .. redis.call('LINDEX', ready, at))))
  oldest = math.min(oldest, tonumber(since) or math.huge)
end
reply[6] = oldest < math.huge and math.max(now - oldest, 0) or -1
return reply
