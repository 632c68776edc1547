local _, failed = unpack(KEYS)
local most, last_time, last_id = ARGV[1], tonumber(ARGV[2]), ARGV[3]
local function is_after_last(id, time)
  if tonumber(time) ~= last_time then return tonumber(time) > last_time end
  -- The set is in the order of bytes, and Lua compares strings by the locale.
  for at = 1, #id do
    if id:byte(at) ~= last_id:byte(at) then return id:byte(at) > (last_id:byte(at) or -1) end
  end
  return false
end
-- A binary search, because the last item may be gone.
local first, limit = 0, last_id and redis.call('ZCARD', failed) or 0
while first < limit do
  local middle = math.floor((first + limit) / 2)
  if is_after_last(unpack(redis.call('ZRANGE', failed, middle, middle, 'WITHSCORES'))) then
    limit = middle
  else
    first = middle + 1
  end
end
local found, page, size = redis.call('ZRANGE', failed, first, first + most - 1, 'WITHSCORES'), {}, 0
for at = 1, #found, 2 do
  local id, time = found[at], string.format('%.17g', tonumber(found[at + 1]))
  local payload, attempts = unpack(redis.call('HMGET', items, 'p:' .. id, 'a:' .. id))
  page[#page + 1] = payload and {time, id, payload, tonumber(attempts) or 0} or {time, id}
  size = size + #id + #(payload or '')
  if size >= 256 * 1024 then break end
end
return page
