local _, ready, later, failed, added = unpack(KEYS)
local id, payload = unpack(ARGV)
local is_new = redis.call('HEXISTS', items, 'p:' .. id) == 0
local holder, state = unpack(redis.call('HMGET', items, 'h:' .. id, 'a:' .. id))
local _, mark, text = read_state(state)
local since = tonumber(text)
if is_new or redis.call('ZSCORE', failed, id) then
  since = clock()
  redis.call('INCR', added)
  redis.call('RPUSH', ready, id)
elseif mark == CRASHED and (tonumber(redis.call('ZSCORE', later, id)) or math.huge) < clock() then
  -- With its new payload it is no suspect, and does not wait among these.
  redis.call('INCR', added)
  redis.call('ZADD', later, clock(), id)
end
if since and not holder then
  set_state(id, 0, NEW, since, 'p:' .. id, payload)
else
  redis.call('HSET', items, 'p:' .. id, payload)
  redis.call('HDEL', items, 'a:' .. id)
end
redis.call('ZREM', failed, id)
return is_new and 1 or 0
