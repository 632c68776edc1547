local _, ready, later, claimed = unpack(KEYS)
local now = clock()
local function due(key)
  local count, step = 0, 256
  local function is_due(at) return (tonumber(redis.call('ZRANGE', key, at, at, 'WITHSCORES')[2]) or math.huge) <= now end
  if not is_due(0) then return 0 end
  while step >= 1 do
    if is_due(count + step - 1) then count = count + step end
    step = step / 2
  end
  return count
end
return redis.call('LLEN', ready) + due(later) + due(claimed)
