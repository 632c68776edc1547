local _, ready, later, claimed, failed, added = unpack(KEYS)
local token, delay, counted, most = unpack(ARGV)
local id = redis.call('HGET', items, 't:' .. token)
if not id then return 0 end
local attempts = tonumber(redis.call('HGET', items, 'a:' .. id)) or 0
if counted == '0' then attempts = math.max(attempts - 1, 0) end
allow_oom()
if attempts >= tonumber(most) then
  redis.call('ZADD', failed, clock(), id)
else
  redis.call('INCR', added)
  if delay == '0' then
    redis.call('LPUSH', ready, id)
  else
    redis.call('ZADD', later, clock() + delay, id)
  end
end
redis.call('HSET', items, 'a:' .. id, attempts)
redis.call('HDEL', items, 't:' .. token, 'h:' .. id)
redis.call('ZREM', claimed, token)
return 1
