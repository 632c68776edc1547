local _, claimed = unpack(KEYS)
local token, ttl = unpack(ARGV)
if redis.call('HEXISTS', items, 't:' .. token) == 0 then return 0 end
allow_oom()
redis.call('ZADD', claimed, clock() + ttl, token)
return 1
