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
local function end_alone(added)
  redis.call('INCR', added)
  redis.call('HDEL', items, 'alone')
end
local NEW, BACK, CRASHED, FAILED = 'n', 'b', 'c', 'f'
local function set_state(id, attempts, mark, text, ...)
  return redis.call('HSET', items, 'a:' .. id, attempts .. '\0' .. mark .. text, ...)
end
local function read_state(state)
  local attempts, mark, text = string.match(state or '', '^(%d*).?(.?)(.*)$')
  return tonumber(attempts) or 0, mark, text
end
