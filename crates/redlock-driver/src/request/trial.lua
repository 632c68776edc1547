-- Acquires and releases KEYS[1] in one step, so that no other client finds it locked.
-- ARGV: the token, and the ttl in milliseconds. Returns 1, or 0 if the key is taken.
redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])
if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
-- The key of another client must stay. Since version 7, Redis tells whether DEL would be allowed.
local is_known, is_allowed = pcall(function() return redis.acl_check_cmd('DEL', KEYS[1]) end)
if is_known and not is_allowed then return redis.error_reply('NOPERM this user may not run DEL') end
return 0
