//! The Lua scripts of a queue.
//!
//! Redis runs a script as one step, but a part of its writes may remain without the others:
//!
//! - if a write fails, because a key of another type is in the way,
//! - if the server was killed while it wrote the script to its log. Redis 7.0.15 then runs the first writes at the
//!   restart after the next one; Valkey 9.1 does not.
//!
//! So the writes of each script are in an order in which no part of them loses an item or hands it out twice: an item
//! is put in its new place before it is taken from the old one, and numbers are set and not incremented. What is left
//! in an old place is skipped later.
//!
//! The hash `items` has these fields:
//!
//! | field | value |
//! | --- | --- |
//! | `p:` and an id | the payload |
//! | `a:` and an id | how many attempts were begun |
//! | `h:` and an id | the token of the claim, while there is one |
//! | `t:` and a token | the id |
//! | `fence` | the last fencing token |
//! | `done` | how many items were completed |

use redlock_driver::LuaScript;

/// Defines `unchanged()`, which returns 0. If the last argument is 1, it writes first: an earlier call that has failed
/// may have made the change, and replicas confirm that only together with a later write.
macro_rules! with_unchanged {
    ($script:literal) => {
        concat!(
            "\
local function unchanged()
  if ARGV[#ARGV] == '1' then redis.call('HSET', KEYS[1], 'done', redis.call('HGET', KEYS[1], 'done') or 0) end
  return 0
end
",
            $script
        )
    };
}

/// Adds an item, and replies 1, or 0 if the id is known. `KEYS`: items, ready, later, added. `ARGV`: id, payload, delay
/// in milliseconds.
pub(crate) static ADD: LuaScript = LuaScript::replicated(with_unchanged!(
    "\
if redis.call('HEXISTS', KEYS[1], 'p:' .. ARGV[1]) == 1 then return unchanged() end
redis.call('INCR', KEYS[4])
if ARGV[3] == '0' then
  redis.call('RPUSH', KEYS[2], ARGV[1])
else
  local time = redis.call('TIME')
  redis.call('ZADD', KEYS[3], time[1] * 1000 + math.floor(time[2] / 1000) + ARGV[3], ARGV[1])
end
redis.call('HSET', KEYS[1], 'p:' .. ARGV[1], ARGV[2])
return 1
"
));

/// Claims the next item: that of a claim that has run out, or one whose delay is over, or the first that is ready.
/// `KEYS`: items, ready, later, claimed, failed. `ARGV`: token, ttl in milliseconds, the most attempts, the smallest
/// fencing token.
///
/// The reply is the fencing token as text, the id, the payload, and the number of the attempt. Without an item it is
/// the time in milliseconds until the next one is due, or -1. It is 0 if there is more to look at.
///
/// An item that has used up its attempts is set aside. An entry is skipped if its payload was deleted, or if
/// its item belongs to another claim.
pub(crate) static CLAIM: LuaScript = LuaScript::new(
    "\
local items, ready, later, claimed, failed = unpack(KEYS)
local token, most, proposal = ARGV[1], tonumber(ARGV[3]), tonumber(ARGV[4])
if redis.call('HEXISTS', items, 't:' .. token) == 1 then
  return redis.error_reply('ERR the token has an item')
end
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
for _ = 1, 16 do
  local claim = redis.call('ZRANGE', claimed, 0, 0, 'WITHSCORES')
  local delayed = redis.call('ZRANGE', later, 0, 0, 'WITHSCORES')
  local ends, due = tonumber(claim[2]) or math.huge, tonumber(delayed[2]) or math.huge
  local old, id = ends <= now and claim[1], nil
  if old then
    id = redis.call('HGET', items, 't:' .. old)
  elseif due <= now then
    id = delayed[1]
  else
    id = redis.call('LINDEX', ready, 0)
    if not id then
      local next = math.min(ends, due)
      return next < math.huge and next - now or -1
    end
  end
  local payload, holder, attempts, fence, reply
  if id then
    payload, holder, attempts, fence =
      unpack(redis.call('HMGET', items, 'p:' .. id, 'h:' .. id, 'a:' .. id, 'fence'))
    attempts = tonumber(attempts) or 0
  end
  local free = payload and holder == old
  if free and attempts < most then
    fence = string.format('%.0f', math.max((tonumber(fence) or 0) + 1, proposal))
    redis.call('ZADD', claimed, now + ARGV[2], token)
    redis.call('HSET', items, 't:' .. token, id, 'h:' .. id, token, 'a:' .. id, attempts + 1, 'fence', fence)
    reply = {fence, id, payload, attempts + 1}
  elseif free then
    redis.call('ZADD', failed, now, id)
    redis.call('HDEL', items, 'h:' .. id)
  elseif id and not payload then
    redis.call('HDEL', items, 'h:' .. id, 'a:' .. id)
  end
  if old then
    redis.call('HDEL', items, 't:' .. old)
    redis.call('ZREM', claimed, old)
  elseif due <= now then
    redis.call('ZREM', later, id)
  else
    redis.call('LREM', ready, 1, id)
  end
  if reply then return reply end
end
return 0
",
);

/// Sets the end of a claim, and replies 1, or 0 if the token has no item. `KEYS`: items, claimed. `ARGV`: token, ttl in
/// milliseconds.
pub(crate) static PROLONG: LuaScript = LuaScript::new(
    "\
if redis.call('HEXISTS', KEYS[1], 't:' .. ARGV[1]) == 0 then return 0 end
local time = redis.call('TIME')
redis.call('ZADD', KEYS[2], time[1] * 1000 + math.floor(time[2] / 1000) + ARGV[2], ARGV[1])
return 1
",
);

/// Deletes the item of a claim, and replies 1, or 0 if the token has no item. `KEYS`: items, claimed. `ARGV`: token.
pub(crate) static COMPLETE: LuaScript = LuaScript::new(
    "\
local id = redis.call('HGET', KEYS[1], 't:' .. ARGV[1])
if not id then return 0 end
redis.call('HSET', KEYS[1], 'done', (redis.call('HGET', KEYS[1], 'done') or 0) + 1)
redis.call('HDEL', KEYS[1], 't:' .. ARGV[1], 'h:' .. id, 'a:' .. id, 'p:' .. id)
redis.call('ZREM', KEYS[2], ARGV[1])
return 1
",
);

/// Ends a claim without completing its item, and replies 1, or 0 if the token has no item. `KEYS`: items, ready, later,
/// claimed, added. `ARGV`: token, delay in milliseconds, 1 if the attempt counts and 0 if not. Without a delay, the
/// item is the next one that is ready.
pub(crate) static GIVE_BACK: LuaScript = LuaScript::new(
    "\
local items, ready, later, claimed, added = unpack(KEYS)
local id = redis.call('HGET', items, 't:' .. ARGV[1])
if not id then return 0 end
redis.call('INCR', added)
if ARGV[2] == '0' then
  redis.call('LPUSH', ready, id)
else
  local time = redis.call('TIME')
  redis.call('ZADD', later, time[1] * 1000 + math.floor(time[2] / 1000) + ARGV[2], id)
end
if ARGV[3] == '0' then
  redis.call('HSET', items, 'a:' .. id, (redis.call('HGET', items, 'a:' .. id) or 1) - 1)
end
redis.call('HDEL', items, 't:' .. ARGV[1], 'h:' .. id)
redis.call('ZREM', claimed, ARGV[1])
return 1
",
);

/// Counts the items that can be claimed now. `KEYS`: ready, later, claimed. Those that are due are found by a binary
/// search, up to 511 of each kind, because workers need no right to `ZCOUNT`.
pub(crate) static BACKLOG: LuaScript = LuaScript::new(
    "\
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local function due(key)
  local count, step = 0, 256
  local function is_due(at) return (tonumber(redis.call('ZRANGE', key, at, at, 'WITHSCORES')[2]) or math.huge) <= now end
  if not is_due(0) then return 0 end
  while step >= 1 do
    if is_due(count + step - 1) then count = count + step end
    step = step / 2
  end
  return count
end
return redis.call('LLEN', KEYS[1]) + due(KEYS[2]) + due(KEYS[3])
",
);

/// Counts the items. `KEYS`: items, ready, later, claimed, failed. The reply has the numbers of items that are ready,
/// delayed, claimed and set aside, and of those that were completed.
pub(crate) static COUNTS: LuaScript = LuaScript::new(
    "\
local done = tonumber(redis.call('HGET', KEYS[1], 'done')) or 0
local function count(key) return redis.call('ZCARD', key) end
return {redis.call('LLEN', KEYS[2]), count(KEYS[3]), count(KEYS[4]), count(KEYS[5]), done}
",
);

/// Returns items that were set aside, the oldest first: the id, the payload, and the number of attempts of each.
/// `KEYS`: items, failed. `ARGV`: the most items.
pub(crate) static FAILED: LuaScript = LuaScript::new(
    "\
local found = {}
for _, id in ipairs(redis.call('ZRANGE', KEYS[2], 0, ARGV[1] - 1)) do
  local payload, attempts = unpack(redis.call('HMGET', KEYS[1], 'p:' .. id, 'a:' .. id))
  if payload then found[#found + 1] = {id, payload, tonumber(attempts) or 0} end
end
return found
",
);

/// Puts an item that was set aside at the end of the queue, and replies 1, or 0 if there is none. `KEYS`: items, ready,
/// failed, added. `ARGV`: id.
pub(crate) static REVIVE: LuaScript = LuaScript::replicated(with_unchanged!(
    "\
if not redis.call('ZSCORE', KEYS[3], ARGV[1]) then return unchanged() end
redis.call('INCR', KEYS[4])
redis.call('RPUSH', KEYS[2], ARGV[1])
redis.call('HDEL', KEYS[1], 'a:' .. ARGV[1])
redis.call('ZREM', KEYS[3], ARGV[1])
return 1
"
));

/// Deletes an item in any state, and replies 1, or 0 if there is none. `KEYS`: items, ready, later, claimed, failed.
/// `ARGV`: id.
pub(crate) static REMOVE: LuaScript = LuaScript::replicated(with_unchanged!(
    "\
local items, ready, later, claimed, failed = unpack(KEYS)
local id = ARGV[1]
local payload, holder = unpack(redis.call('HMGET', items, 'p:' .. id, 'h:' .. id))
if not payload then return unchanged() end
-- These fail if a key of another type is in the way.
redis.call('LLEN', ready)
for _, key in ipairs({later, claimed, failed}) do redis.call('ZCARD', key) end
redis.call('HDEL', items, 'p:' .. id, 'a:' .. id, 'h:' .. id, 't:' .. (holder or ''))
redis.call('ZREM', claimed, holder or '')
redis.call('ZREM', later, id)
redis.call('ZREM', failed, id)
redis.call('LREM', ready, 0, id)
return 1
"
));
