local _, ready, failed, added = unpack(KEYS)
local id, payload = unpack(ARGV)
if redis.call('HEXISTS', items, 'p:' .. id) == 0 or redis.call('ZSCORE', failed, id) then
  redis.call('INCR', added)
  redis.call('RPUSH', ready, id)
end
local is_new = redis.call('HSET', items, 'p:' .. id, payload)
redis.call('HDEL', items, 'a:' .. id)
redis.call('ZREM', failed, id)
return is_new
