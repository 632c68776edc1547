local function count_until(key, time)
  local function is_due(at) return (tonumber(redis.call('ZRANGE', key, at, at, 'WITHSCORES')[2]) or math.huge) <= time end
  if not is_due(0) then return 0 end
  local first, limit = 1, redis.call('ZCARD', key)
  while first < limit do
    local middle = math.floor((first + limit) / 2)
    if is_due(middle) then first = middle + 1 else limit = middle end
  end
  return first
end
local function first_later(later, now)
  local first = redis.call('ZRANGE', later, '0', '0', 'WITHSCORES')
  local due = tonumber(first[2]) or math.huge
  local limit = due < now and tonumber(redis.call('HGET', items, 'suspects'))
  -- The limit is in the past, unless the clock was set back.
  if not (limit and due <= limit and limit < now) then return first[1], due end
  local delayed = redis.pcall('ZRANGE', later, '(' .. limit, '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')
  if delayed.err then
    -- Redis has BYSCORE from 6.2 on.
    local at = count_until(later, limit)
    delayed = redis.call('ZRANGE', later, at, at, 'WITHSCORES')
  end
  return delayed[1], tonumber(delayed[2]) or math.huge, first[1], limit
end
local function put_off(later, id, now, due)
  local limit = math.min(now, due) - 1
  redis.call('HSET', items, 'suspects', limit)
  redis.call('ZADD', later, limit, id)
end
local function is_running(claimed, token, now)
  return token and (tonumber(redis.call('ZSCORE', claimed, token)) or 0) > now
end
local function goes_alone(attempts, most) return attempts >= (most > 2 and 2 or 1) end
