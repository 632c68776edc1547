local id, payload, ttl = unpack(ARGV)
local holder, state = unpack(redis.call('HMGET', items, 'h:' .. id, 'a:' .. id))
local is_stored = redis.call('HEXISTS', items, 'p:' .. id) == 1
local is_new = not is_stored or is_unlisted(id)
if is_new and is_stored and holder then
  redis.call('INCR', added)
  update_unlisted_claim(id, payload, holder, ttl)
  return 1
end
local since, number = read_wait(state)
if is_new or redis.call('ZSCORE', failed, id) then
  since, number = clock(), redis.call('INCR', added)
  redis.call('RPUSH', ready, id)
elseif select(2, read_state(state)) == CRASHED and (tonumber(redis.call('ZSCORE', later, id)) or math.huge) < clock() then
  -- With its new payload it is no suspect, and does not wait among these.
  redis.call('INCR', added)
  redis.call('ZADD', later, clock(), id)
end
if since and not holder then
  set_state(id, 0, NEW, number and since .. '\0' .. number or since, 'p:' .. id, payload)
else
  redis.call('HSET', items, 'p:' .. id, payload)
  redis.call('HDEL', items, 'a:' .. id)
end
redis.call('ZREM', failed, id)
return is_new and 1 or 0
