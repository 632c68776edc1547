local _, ready, failed, added = unpack(KEYS)
local id = unpack(ARGV)
if not redis.call('ZSCORE', failed, id) then return unchanged() end
allow_oom()
local number = redis.call('INCR', added)
redis.call('RPUSH', ready, id)
set_state(id, 0, NEW, clock() .. '\0' .. number)
redis.call('ZREM', failed, id)
return 1
