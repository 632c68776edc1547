return redis.call('HEXISTS', KEYS[1], 't:' .. ARGV[1])
