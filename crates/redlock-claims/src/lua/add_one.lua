if #ARGV == 5 and ARGV[3] == '0' and redis.call('HEXISTS', items, 'p:' .. ARGV[1]) == 0 then
  local number = redis.call('INCR', KEYS[6])
  redis.call('RPUSH', KEYS[2], ARGV[1])
  set_state(ARGV[1], '0', NEW, clock() .. '\0' .. number, 'p:' .. ARGV[1], ARGV[2])
  return '1'
end
