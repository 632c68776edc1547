local _, claimed, failed = unpack(KEYS)
local set, most, last_time, last_id = ARGV[1] == 'claimed' and claimed or failed, ARGV[2], tonumber(ARGV[3]), ARGV[4]
local function is_after_last(id, time)
  if tonumber(time) ~= last_time then return tonumber(time) > last_time end
  -- The set is in the order of bytes, and Lua compares strings by the locale.
  for at = 1, #id do
    if id:byte(at) ~= last_id:byte(at) then return id:byte(at) > (last_id:byte(at) or -1) end
  end
  return false
end
-- A binary search, because the last item may be gone.
local first, limit = 0, last_id and redis.call('ZCARD', set) or 0
while first < limit do
  local middle = math.floor((first + limit) / 2)
  if is_after_last(unpack(redis.call('ZRANGE', set, middle, middle, 'WITHSCORES'))) then
    limit = middle
  else
    first = middle + 1
  end
end
local found, page, size = redis.call('ZRANGE', set, first, first + most - 1, 'WITHSCORES'), {}, 0
for at = 1, #found, 2 do
  local member, time = found[at], string.format('%.17g', tonumber(found[at + 1]))
  local id, payload, state = member, nil, nil
  if set == claimed then id = redis.call('HGET', items, 't:' .. member) end
  if id then payload, state = unpack(redis.call('HMGET', items, 'p:' .. id, 'a:' .. id)) end
  local attempts, mark, text = read_state(state)
  local extra = set == claimed and id or mark == FAILED and text or ''
  page[#page + 1] = payload and {time, member, payload, attempts, extra} or {time, member}
  size = size + #member + #(payload or '') + #extra
  if size >= 256 * 1024 then break end
end
return page
