local _, ready, later, claimed = unpack(KEYS)
return redis.call('LLEN', ready) + count_due(later, claimed, clock())
