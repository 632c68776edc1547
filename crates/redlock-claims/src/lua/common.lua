local items = KEYS[1]
local function clock()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end
local function allow_oom() redis.call('HDEL', items, '') end
local function unchanged()
  if ARGV[#ARGV] == '1' then
    allow_oom()
    redis.call('HSET', items, 'done', redis.call('HGET', items, 'done') or 0)
  end
  return 0
end
