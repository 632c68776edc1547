local _, ready, later, added = unpack(KEYS)
local id, payload, delay = unpack(ARGV)
if redis.call('HEXISTS', items, 'p:' .. id) == 1 then return unchanged() end
redis.call('INCR', added)
if delay == '0' then
  redis.call('RPUSH', ready, id)
else
  redis.call('ZADD', later, clock() + delay, id)
end
redis.call('HSET', items, 'p:' .. id, payload)
return 1
