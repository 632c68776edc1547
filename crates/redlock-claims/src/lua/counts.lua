local _, ready, later, claimed, failed = unpack(KEYS)
local done = tonumber(redis.call('HGET', items, 'done')) or 0
local function count(key) return redis.call('ZCARD', key) end
return {redis.call('LLEN', ready), count(later), count(claimed), count(failed), done}
