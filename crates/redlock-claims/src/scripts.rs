//! The Lua scripts of a queue.
//!
//! Redis runs a script as one step, but a part of its writes may remain without the others:
//!
//! - if a write fails, because a key of another type is in the way,
//! - if the server was killed while it wrote the script to its log. Redis 7.0.15 then runs the
//!   first writes at the restart after the next one; Valkey 9.1 does not.
//!
//! So the writes of each script are in an order in which no part of them loses an item or hands it
//! out twice: an item is put in its new place before it is taken from the old one, and numbers are
//! set and not incremented. What is left in an old place is skipped later.
//!
//! The hash `items` has these fields:
//!
//! | field | value |
//! | --- | --- |
//! | `p:` and an id | the payload |
//! | `a:` and an id | the state: how many attempts were begun with this payload. A claimed item lacks it after an update |
//! | `h:` and an id | the token of the claim, while there is one |
//! | `t:` and a token | the id |
//! | `fence` | the last fencing token |
//! | `done` | how many items were completed |
//! | `turn` | set if a ready item comes before the next delayed one |
//! | `alone` | the token of the claim whose item was handed out alone after crashes |
//! | `was_alone` | set if the last item was handed out alone, so that another one comes before the next suspect |
//! | `suspects` | a time: the entries of `later` up to it are suspects that wait for their turn |
//!
//! Unless the item is claimed, a zero byte, a mark and a text follow the number in its state:
//!
//! | mark | the item | text |
//! | --- | --- | --- |
//! | `n` | was added, updated or revived | since when it waits, a zero byte, and its number |
//! | `b` | was given back | since when it waits |
//! | `c` | is back after a crash: its claim has run out or was dropped | since when it waits |
//! | `f` | was set aside | the reason |
//!
//! The number is the value of `added` when the item was put at the end of `ready`, or 0 if it is
//! delayed or was given back.
//!
//! They share the field because of the scripts of 2bf268d and 3fb1bc4. These replace or delete it
//! when they claim, revive, update or remove the item, and would leave another field behind for
//! ever. They still read the number, because `tonumber` of Lua 5.1 stops at a zero byte; with
//! another Lua they read 0. They write no mark, and 127be6e9 writes no number, so each may be
//! missing.
//!
//! Suspects wait in `later`, and not in a key of their own, so that older workers count and get
//! them. They have times in the past, before those of all delayed items. A claim thus finds the
//! first of each kind without looking at the others.
//!
//! The texts are in the folder `lua`, and begin with the names of their `KEYS` and `ARGV`. The
//! first key is `items`. `common.lua` comes before each of them, with these functions:
//!
//! - `allow_oom()` deletes nothing. A full server refuses only the first write of a script, so the
//!   later ones pass. Scripts that store a payload do not call it.
//! - `unchanged()` returns 0. If the last argument is 1, it writes first: an earlier call that has
//!   failed may have made the change, and replicas confirm that only together with a later write.
//! - `end_alone()` wakes a worker for the next suspect.
//! - `set_state()` and `read_state()` write and read a state. `set_state()` takes further fields
//!   for the same write.
//!
//! Other files with functions come only before the scripts that call them, because each function
//! costs time in each run:
//!
//! - `later.lua`: `count_until()` counts by a binary search, because workers need no right to
//!   `ZCOUNT`. `first_later()` returns the first delayed item and its time, and if suspects wait,
//!   the first of these and their limit. `put_off()` adds a suspect, and takes the time of the
//!   first delayed item.
//! - `due.lua`: `count_due()` counts what can be claimed in `later` and `claimed`, and returns the
//!   first time of these in `later`.
//! - `unlisted.lua` names all keys. `is_unlisted()` finds out whether a stored item is in no list,
//!   because a key was deleted or evicted, and returns the token of its claim too. A search of
//!   `ready` would block the server, but the numbers grow along that list: an item is missing if
//!   the first number is larger than its own. Without a number, its time decides, or a search of at
//!   most 256 entries. In doubt the item is listed. A worker may still have an item whose claim is
//!   in no list, so `update_unlisted_claim()` puts the claim back for one ttl.
//!
//! `claim.lua` passes numbers as strings where it can, because the server formats a number of Lua
//! as a float. That saves 8 % of the server's instructions for an item. `%d` is cheaper still, but
//! has only 32 bits on some servers. A table that begins as `{unpack(ARGV, 1, size)}` is
//! overwritten later: Lua has no other way to allocate it at once.
//!
//! Times are in milliseconds. The folder `model` does the same for a server in memory.

use redlock_driver::{LuaScript, QueueScript};

use crate::model;

macro_rules! script {
    ($kind:ident, $(shortcut = $shortcut:literal,)* $($file:literal),+) => {{
        let text = concat!($(include_str!($shortcut),)* include_str!("lua/common.lua"), $(include_str!($file)),+);
        LuaScript::new(QueueScript::$kind, text, |call| model::execute(QueueScript::$kind, call))
    }};
}

/// Adds the items of all pairs of an id and a payload. The reply is a text with a digit for each:
/// 1, or 0 if the id is known.
///
/// There are two shortcuts for new items without a delay. `add_one.lua` saves about a fifth of the
/// server's time for one, and `add_new.lua` 15 % of its instructions for 16. Leave them out to
/// measure that. They come before `common.lua`, so that they define no function, and do the work of
/// `clock()` and `set_state()` themselves.
pub(crate) static ADD: LuaScript = script!(
    Add,
    shortcut = "lua/add_one.lua",
    shortcut = "lua/add_new.lua",
    "lua/unlisted.lua",
    "lua/add.lua"
)
.replicated()
.storing_item();

/// Adds an item and replies 1, or gives it a new payload with all attempts and replies 0.
pub(crate) static UPDATE: LuaScript = script!(Update, "lua/unlisted.lua", "lua/update.lua")
    .replicated()
    .storing_item();

/// Claims the next item: that of a claim that has run out, or one that was given back. After these,
/// items whose delay is over take turns with those that are ready.
///
/// The reply is the fencing token as text, the id, the payload, and the number of the attempt.
/// Without an item it is the time until the next one is due, or -1. It is 0 if there is more to
/// look at.
///
/// An item that has used up its attempts is set aside. An entry is skipped if its payload was
/// deleted, or if its item belongs to another claim.
///
/// A crash ends the claims of all items of a process, and does not tell which item is the cause. So
/// an item that is back after a crash, and has had two attempts or has only one left, is a suspect
/// and goes alone: it is put off while another one is claimed. Suspects take turns with all other
/// items, so a worker that has one task gets those too.
///
/// `claim_many.lua` runs joined calls. While only new items are due, they share all commands but
/// `LINDEX` and `LREM`: workers need no permission for a command that takes several entries of a
/// list.
pub(crate) static CLAIM: LuaScript = script!(
    Claim,
    "lua/later.lua",
    "lua/claim.lua",
    "lua/claim_many.lua"
)
.joinable();

/// Sets the end of a claim, and replies 1, or 0 if the token has no item.
pub(crate) static PROLONG: LuaScript = script!(Prolong, "lua/prolong.lua");

/// Replies 1, or 0 if the token has no item. A worker sends it twice a second, so it lacks
/// `common.lua`.
pub(crate) static KEY_CHECK: LuaScript = LuaScript::new(
    QueueScript::KeyCheck,
    include_str!("lua/key_check.lua"),
    |call| model::execute(QueueScript::KeyCheck, call),
);

/// Deletes the item of a claim, and replies 1, or 0 if the token has no item. An item that was
/// updated meanwhile goes to the end of the queue.
///
/// Joined calls share their commands, up to the first that does anything but delete its item.
pub(crate) static COMPLETE: LuaScript = script!(Complete, "lua/complete.lua").joinable();

/// Ends a claim without completing its item, and replies 1, or 0 if the token has no item. Without
/// a delay, the item is the next one that is ready. Without attempts it is set aside with the
/// reason.
pub(crate) static GIVE_BACK: LuaScript = script!(GiveBack, "lua/later.lua", "lua/give_back.lua");

/// Counts the items that can be claimed now.
pub(crate) static BACKLOG: LuaScript =
    script!(Backlog, "lua/later.lua", "lua/due.lua", "lua/backlog.lua");

/// Counts the items that are ready, delayed, claimed and set aside, those that were completed,
/// those that are due, and the suspects that wait.
///
/// With `age`, it adds the longest wait of an item that can be claimed, or -1. For that it reads
/// the first 256 that are ready. Then the reply is 0 for a queue that has never had an item.
///
/// With `fields`, the reply is 1 if `items` has too many fields for the entries of the lists, -1 if
/// it has too few, and otherwise 0.
///
/// With `dead` and an age it counts the items that were set aside at least that long ago, and with
/// `stored` and a cursor the payloads in a part of `items`. Both reply as [`CLEAR`] does.
pub(crate) static COUNTS: LuaScript =
    script!(Counts, "lua/later.lua", "lua/due.lua", "lua/counts.lua");

/// Returns a page of `claimed` or `failed`, behind a time and a member if these are given. Each
/// entry has its time as text and its member. Unless the item was deleted, its payload and its
/// number of attempts follow, and then the id of a claimed item or the reason of a failed one.
pub(crate) static LIST: LuaScript = script!(List, "lua/list.lua");

/// Puts an item that was set aside at the end of the queue, and replies 1, or 0 if there is none.
pub(crate) static REVIVE: LuaScript = script!(Revive, "lua/revive.lua").replicated();

/// Deletes an item in any state, and replies 1, or 0 if there is none.
pub(crate) static REMOVE: LuaScript = script!(Remove, "lua/remove.lua").replicated();

/// Revives the oldest items that were set aside, as many as its argument says and 256 at most.
/// Replies how many.
pub(crate) static REVIVE_OLDEST: LuaScript =
    script!(ReviveOldest, "lua/revive_oldest.lua").replicated();

/// Deletes up to 256 items of the list that its argument names, or with `items` and a cursor those
/// that are in no list. Of `claimed`, it deletes only items whose claim has run out.
///
/// With `dead`, a cursor and an age, it deletes items that were set aside at least that long before
/// the first step. The cursor carries that time. If an entry of `failed` is left of an item that
/// lives, only the entry is deleted.
///
/// The reply is the number of deleted items, and as text the length of the list or the next cursor.
/// That is 0 at the end.
pub(crate) static CLEAR: LuaScript = script!(
    Clear,
    "lua/unlisted.lua",
    "lua/clear_failed.lua",
    "lua/clear.lua"
)
.replicated();

/// All scripts, for the tests of this workspace. Not part of the API.
pub static SCRIPTS: [&LuaScript; 14] = [
    &ADD,
    &UPDATE,
    &CLAIM,
    &PROLONG,
    &KEY_CHECK,
    &COMPLETE,
    &GIVE_BACK,
    &BACKLOG,
    &COUNTS,
    &LIST,
    &REVIVE,
    &REMOVE,
    &REVIVE_OLDEST,
    &CLEAR,
];
