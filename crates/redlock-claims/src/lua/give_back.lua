local _, ready, later, claimed, failed, added = unpack(KEYS)
local token, delay, attempt, most, reason = unpack(ARGV)
local id = redis.call('HGET', items, 't:' .. token)
if not id then return 0 end
local state, alone = unpack(redis.call('HMGET', items, 'a:' .. id, 'alone'))
local attempts, now = read_state(state), clock()
if attempt == 'unused' then attempts = math.max(attempts - 1, 0) end
allow_oom()
if attempts >= tonumber(most) then
  -- If only this write remains, the claim that finds the mark sets the item aside.
  set_state(id, attempts, FAILED, reason)
  redis.call('ZADD', failed, now, id)
else
  redis.call('INCR', added)
  if delay ~= '0' then
    redis.call('ZADD', later, now + delay, id)
  elseif attempt == 'dropped' and goes_alone(attempts, tonumber(most)) and redis.call('LLEN', ready) >= 32 then
    -- New items could not pass a long row of suspects in `ready`.
    put_off(later, id, now, (select(2, first_later(later, now))))
  else
    redis.call('LPUSH', ready, id)
  end
  local has_crashed = attempt == 'dropped' or (attempt == 'unused' and alone == token)
  set_state(id, attempts, has_crashed and CRASHED or BACK, now)
end
redis.call('HDEL', items, 't:' .. token, 'h:' .. id)
if alone == token then end_alone(added) end
redis.call('ZREM', claimed, token)
return 1
