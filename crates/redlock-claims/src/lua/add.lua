local _, ready, later, added = unpack(KEYS)
local id, payload, delay = unpack(ARGV)
if redis.call('HEXISTS', items, 'p:' .. id) == 1 then return unchanged() end
local now = clock()
redis.call('INCR', added)
if delay == '0' then
  redis.call('RPUSH', ready, id)
else
  redis.call('ZADD', later, now + delay, id)
end
set_state(id, 0, NEW, now, 'p:' .. id, payload)
return 1
