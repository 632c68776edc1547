local _, ready, later, claimed, failed = unpack(KEYS)
local token, ttl, most, proposal = ARGV[1], ARGV[2], tonumber(ARGV[3]), tonumber(ARGV[4])
if redis.call('HEXISTS', items, 't:' .. token) == 1 then
  return redis.error_reply('ERR the token has an item')
end
local now = clock()
local function goes_before_delayed(id)
  if redis.call('HEXISTS', items, 'a:' .. id) == 1 or redis.call('HDEL', items, 'turn') == 1 then return true end
  redis.call('HSET', items, 'turn', 1)
  return false
end
for _ = 1, 64 do
  local claim = redis.call('ZRANGE', claimed, 0, 0, 'WITHSCORES')
  local delayed = redis.call('ZRANGE', later, 0, 0, 'WITHSCORES')
  local ends, due = tonumber(claim[2]) or math.huge, tonumber(delayed[2]) or math.huge
  local old, id, is_delayed = ends <= now and claim[1], nil, false
  if old then
    id = redis.call('HGET', items, 't:' .. old)
  else
    id = redis.call('LINDEX', ready, 0)
    if due <= now and not (id and goes_before_delayed(id)) then
      id, is_delayed = delayed[1], true
    elseif not id then
      local next = math.min(ends, due)
      return next < math.huge and next - now or -1
    end
  end
  local payload, holder, attempts, fence, reply
  if id then
    payload, holder, attempts, fence =
      unpack(redis.call('HMGET', items, 'p:' .. id, 'h:' .. id, 'a:' .. id, 'fence'))
    attempts = tonumber(attempts) or 0
  end
  allow_oom()
  local free = payload and holder == old
  if free and attempts < most then
    fence = string.format('%.0f', math.max((tonumber(fence) or 0) + 1, proposal))
    redis.call('ZADD', claimed, now + ttl, token)
    redis.call('HSET', items, 't:' .. token, id, 'h:' .. id, token, 'a:' .. id, attempts + 1, 'fence', fence)
    reply = {fence, id, payload, attempts + 1}
  elseif free then
    redis.call('ZADD', failed, now, id)
    redis.call('HDEL', items, 'h:' .. id)
  elseif id and not payload then
    redis.call('HDEL', items, 'h:' .. id, 'a:' .. id)
  end
  if old then
    redis.call('HDEL', items, 't:' .. old)
    redis.call('ZREM', claimed, old)
  elseif is_delayed then
    redis.call('ZREM', later, id)
  else
    redis.call('LREM', ready, 1, id)
  end
  if reply then return reply end
end
return 0
