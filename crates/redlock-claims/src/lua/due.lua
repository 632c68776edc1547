local function count_due(later, claimed, now)
  local _, due, suspect, limit = first_later(later, now)
  local count = count_until(claimed, now)
  if due <= now then count = count + count_until(later, now) - (suspect and count_until(later, limit) or 0) end
  if suspect and not is_running(claimed, redis.call('HGET', items, 'alone'), now) then
    return count + 1, tonumber(redis.call('ZSCORE', later, suspect))
  end
  return count, due
end
