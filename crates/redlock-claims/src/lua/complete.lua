local _, ready, claimed, added = unpack(KEYS)
local token = unpack(ARGV)
local id = redis.call('HGET', items, 't:' .. token)
if not id then return 0 end
local done, state, alone = unpack(redis.call('HMGET', items, 'done', 'a:' .. id, 'alone'))
if state then
  redis.call('HDEL', items, 't:' .. token, 'h:' .. id, 'a:' .. id, 'p:' .. id)
else
  allow_oom()
  local number = redis.call('INCR', added)
  redis.call('RPUSH', ready, id)
  redis.call('HDEL', items, 't:' .. token, 'h:' .. id)
  set_state(id, 0, NEW, clock() .. '\0' .. number)
end
done = (done or 0) + 1
redis.call('HSET', items, 'done', done < 2^31 and string.format('%d', done) or done)
if alone == token then end_alone(added) end
redis.call('ZREM', claimed, token)
return 1
