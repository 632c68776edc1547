local _, ready, later, claimed, failed = unpack(KEYS)
local token, ttl, most, proposal = ARGV[1], ARGV[2], tonumber(ARGV[3]), ARGV[4]
if redis.call('HEXISTS', items, 't:' .. token) == 1 then
  return redis.error_reply('ERR the token has an item')
end
local now, PAUSE = clock(), 250
local function goes_before_delayed(id)
  local state = redis.call('HGET', items, 'a:' .. id)
  local is_back = state and select(2, read_state(state)) ~= NEW
  if is_back or redis.call('HDEL', items, 'turn') == 1 then return true end
  redis.call('HSET', items, 'turn', 1)
  return false
end
local function is_running(other) return other and (tonumber(redis.call('ZSCORE', claimed, other)) or 0) > now end
local wait
for _ = 1, 64 do
  local claim = redis.call('ZRANGE', claimed, '0', '0', 'WITHSCORES')
  local delayed = redis.call('ZRANGE', later, '0', '0', 'WITHSCORES')
  local ends, due = tonumber(claim[2]) or math.huge, tonumber(delayed[2]) or math.huge
  local old, id, is_delayed, has_ready = ends <= now and claim[1], nil, false, false
  if old then
    id = redis.call('HGET', items, 't:' .. old)
  else
    id = redis.call('LINDEX', ready, '0')
    has_ready = id
    if due <= now and not (id and goes_before_delayed(id)) then
      id, is_delayed = delayed[1], true
    elseif not id then
      -- A worker of an older version ends a claim without deleting `alone`.
      if not claim[1] and redis.call('HEXISTS', items, 'alone') == 1 then redis.call('HDEL', items, 'alone') end
      local next = math.min(ends, due)
      return next < math.huge and next - now or -1
    end
  end
  local payload, holder, state, fence, alone, reply, is_put_off
  if id then
    payload, holder, state, fence, alone =
      unpack(redis.call('HMGET', items, 'p:' .. id, 'h:' .. id, 'a:' .. id, 'fence', 'alone'))
  end
  local attempts, mark = read_state(state)
  local goes_alone = (old or mark == CRASHED) and attempts >= (most > 2 and 2 or 1)
  allow_oom()
  if not payload then
    if id then redis.call('HDEL', items, 'h:' .. id, 'a:' .. id) end
  elseif holder ~= old then
    -- The item belongs to another claim, so only this entry goes.
  elseif attempts >= most or mark == FAILED then
    if mark ~= FAILED then
      set_state(id, attempts, FAILED, old and 'the last claim ran out: its worker crashed or hung' or 'no attempt was left')
    end
    redis.call('ZADD', failed, now, id)
    redis.call('HDEL', items, 'h:' .. id)
  elseif goes_alone and is_running(alone) then
    is_put_off = true
    redis.call('ZADD', later, now + PAUSE, id)
    set_state(id, attempts, CRASHED, now)
    redis.call('HDEL', items, 'h:' .. id)
  else
    fence = (tonumber(fence) or 0) + 1
    fence = tonumber(proposal) >= fence and proposal or string.format('%.0f', fence)
    redis.call('ZADD', claimed, now + ttl, token)
    redis.call('HSET', items, 't:' .. token, id, 'h:' .. id, token, 'a:' .. id, attempts == 0 and '1' or attempts + 1, 'fence', fence)
    if goes_alone then
      alone = token
      redis.call('HSET', items, 'alone', token)
    end
    reply = {fence, id, payload, attempts + 1}
  end
  if old then
    redis.call('HDEL', items, 't:' .. old)
    if alone == old then redis.call('HDEL', items, 'alone') end
    redis.call('ZREM', claimed, old)
  elseif not is_delayed then
    redis.call('LREM', ready, '1', id)
  elseif not is_put_off then
    redis.call('ZREM', later, id)
  end
  if reply then return reply end
  -- With very many items to put off, the first is due again before the last is done. A worker that is told to look
  -- again at once would never stop.
  wait = is_put_off and is_delayed and not has_ready and PAUSE or 0
end
return wait
