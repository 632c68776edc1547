local _, ready, later, claimed, failed, added = unpack(KEYS)
local id = unpack(ARGV)
local payload, holder, alone = unpack(redis.call('HMGET', items, 'p:' .. id, 'h:' .. id, 'alone'))
if not payload then return unchanged() end
-- These fail if a key of another type is in the way.
redis.call('LLEN', ready)
for _, key in ipairs({later, claimed, failed}) do redis.call('ZCARD', key) end
redis.call('HDEL', items, 'p:' .. id, 'a:' .. id, 'h:' .. id, 't:' .. (holder or ''))
if alone and alone == holder then end_alone(added) end
local found =
  redis.call('ZREM', claimed, holder or '') + redis.call('ZREM', later, id) + redis.call('ZREM', failed, id)
if found == 0 then redis.call('LREM', ready, 0, id) end
return 1
