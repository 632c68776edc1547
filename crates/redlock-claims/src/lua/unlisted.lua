local _, ready, later, claimed, failed, added = unpack(KEYS)
local function read_wait(state)
  local _, mark, text = read_state(state)
  local since, number = string.match(text, '^(%d+).?(%d*)$')
  return mark ~= FAILED and tonumber(since), mark ~= NEW and 0 or tonumber(number)
end
local length, front, read, first_since, first_number = nil, nil, 0, nil, nil
local function read_next()
  local id = redis.call('LINDEX', ready, read)
  front[id], read = true, read + 1
  return id
end
local function is_missing_in_ready(id, state)
  if not length then
    length, front = redis.call('LLEN', ready), {}
    while read < math.min(length, 16) and not first_number do
      local since, number = read_wait(redis.call('HGET', items, 'a:' .. read_next()))
      if number and number > 0 then first_since, first_number = since, number end
    end
  end
  if front[id] then return false end
  if first_number and state then
    local since, number = read_wait(state)
    if number == 0 then return true end
    -- The counter may have been deleted, or the clock set back, so both must agree.
    if number then return number < first_number and since <= first_since end
    if since and since < first_since then return true end
  end
  if length > 256 then return false end
  while read < length do read_next() end
  return not front[id]
end
local function is_unlisted(id)
  local holder, state = unpack(redis.call('HMGET', items, 'h:' .. id, 'a:' .. id))
  if holder then return not redis.call('ZSCORE', claimed, holder), holder end
  return is_missing_in_ready(id, state) and not redis.call('ZSCORE', later, id) and not redis.call('ZSCORE', failed, id)
end
local function update_unlisted_claim(id, payload, holder, ttl)
  redis.call('HSET', items, 'p:' .. id, payload)
  redis.call('HDEL', items, 'a:' .. id)
  redis.call('ZADD', claimed, clock() + ttl, holder)
end
