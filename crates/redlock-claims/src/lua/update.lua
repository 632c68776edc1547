local _, ready, failed, added = unpack(KEYS)
local id, payload = unpack(ARGV)
local is_new = redis.call('HEXISTS', items, 'p:' .. id) == 0
local holder, state = unpack(redis.call('HMGET', items, 'h:' .. id, 'a:' .. id))
local since = tonumber((select(3, read_state(state))))
if is_new or redis.call('ZSCORE', failed, id) then
  since = clock()
  redis.call('INCR', added)
  redis.call('RPUSH', ready, id)
end
if since and not holder then
  set_state(id, 0, NEW, since, 'p:' .. id, payload)
else
  redis.call('HSET', items, 'p:' .. id, payload)
  redis.call('HDEL', items, 'a:' .. id)
end
redis.call('ZREM', failed, id)
return is_new and 1 or 0
