//! Models the script that claims the next item.
//!
//! A *suspect* is an item that is back after crashes of its workers, and may be their cause. It is
//! handed out *alone*: while no other suspect is claimed. Suspects take turns with the other items.
//! One whose turn has not come is *put off*: it waits in `later`.

use std::sync::Arc;

use redlock_core::{Reply, ServerError};

use super::items::{Bytes, Item, MAX_SUSPECTS_IN_A_ROW, Place, Queue, Step, entry, goes_alone};
use super::suspects::FirstLater;

impl Queue {
    /// Gives the next item to `token`, with a fencing token of at least `proposal`. On the way it
    /// sets aside items that have no attempt left, and puts off suspects.
    ///
    /// Replies the item, or else in how many milliseconds to ask again: 0 if it has skipped too
    /// many items, and -1 if none will become due.
    pub(super) fn claim(
        &mut self,
        step: &Step,
        token: &[u8],
        ttl: i64,
        max_attempts: i64,
        proposal: i64,
    ) -> Result<Reply, ServerError> {
        // It is a suspect's turn if none is claimed, and the last item handed out was not one.
        let may_go_alone = !self.runs_one_alone(step.now);
        let is_turn_of_suspect = may_go_alone && !self.was_alone;
        let mut put_off_count = 0;

        for _ in 0..MAX_SKIPPED {
            // There are two candidates: the first suspect that was put off, and the next other
            // item. The other item goes first, unless it is the suspect's turn.
            let later = self.first_later(step.now);
            let suspect = match &later.suspect {
                Some((_, id)) if may_go_alone => Some(Arc::clone(id)),
                _ => None,
            };
            let other = if suspect.is_some() && is_turn_of_suspect {
                None
            } else {
                self.choose_other(step, &later, put_off_count >= MAX_SUSPECTS_IN_A_ROW)?
            };

            // A token has at most one item. The script checks that only after it has chosen an id.
            if self.tokens.contains_key(token) {
                return Err(ServerError::new("ERR", "the token has an item"));
            }

            // The other item may turn out to be a suspect too, and must then wait for its turn. If
            // there is no other item, a suspect that was put off need not wait any longer.
            let may_put_off = other.is_some() && !is_turn_of_suspect;
            let taken = match other.or(suspect) {
                Some(id) => self.take(step, &id)?,
                None => None,
            };
            let Some((id, mut item)) = taken else {
                return Ok(self.no_item_reply(&later, step.now));
            };

            let attempts = item.attempts.unwrap_or(0);
            let has_run_out = matches!(item.place, Place::Claimed(..));
            if attempts >= max_attempts {
                let reason = if has_run_out {
                    RAN_OUT
                } else {
                    NO_ATTEMPT_LEFT
                };
                item.place = Place::Failed(step.now, reason.into());
                self.put(id, item);
                continue;
            }

            // `goes_alone` says whether the item has had enough attempts to be suspected.
            let is_suspect =
                (has_run_out || item.has_crashed) && goes_alone(attempts, max_attempts);
            if is_suspect && may_put_off {
                item.place = self.put_off(step.now, later.due());
                item.has_crashed = true;
                self.put(id, item);
                put_off_count += 1;
                continue;
            }

            self.was_alone = is_suspect;
            if is_suspect {
                self.alone = Some(token.into());
            }

            item.place = Place::Claimed(step.now.saturating_add(ttl), token.into());
            return Ok(self.begin_attempt(id, item, proposal));
        }

        Ok(Reply::Int(0))
    }

    /// Stores a claimed item with one more attempt, and replies it with a new fencing token.
    fn begin_attempt(&mut self, id: Bytes, mut item: Item, proposal: i64) -> Reply {
        let attempt = item.attempts.unwrap_or(0) + 1;
        item.attempts = Some(attempt);
        item.has_crashed = false;
        self.fence = proposal.max(self.fence.saturating_add(1));

        let reply = Reply::Array(entry(self.fence, &id, &item.payload, attempt));
        self.put(id, item);
        reply
    }

    /// Replies the milliseconds until a claim runs out or a delay ends, or -1 if there is neither.
    fn no_item_reply(&self, later: &FirstLater, now: i64) -> Reply {
        let first_claim_end = self.claimed.first().map(|(end, _)| *end);

        match [first_claim_end, later.due()].into_iter().flatten().min() {
            Some(time) => Reply::Int(time.saturating_sub(now)),
            None => Reply::Int(-1),
        }
    }

    /// Chooses the next id, without the suspects that are put off: that of a claim that has run
    /// out, then one that was given back, then delayed and ready items in turns.
    ///
    /// `avoids_suspects` reverses the order, so that a long row of suspects does not hold up all
    /// other items. New suspects are among the claims that have run out, and at the front of
    /// `ready`.
    fn choose_other(
        &mut self,
        step: &Step,
        later: &FirstLater,
        avoids_suspects: bool,
    ) -> Result<Option<Bytes>, ServerError> {
        let due = |entry: Option<&(i64, Bytes)>| match entry {
            Some((time, member)) if *time <= step.now => Some(Arc::clone(member)),
            _ => None,
        };
        let run_out = due(self.claimed.first()).and_then(|token| self.tokens.get(&token).cloned());
        let ready = self.ready.front().cloned();
        let delayed = due(later.delayed.as_ref());

        if avoids_suspects {
            return Ok(delayed.or(ready).or(run_out));
        }
        if run_out.is_some() {
            return Ok(run_out);
        }

        let ready_item = ready.as_ref().and_then(|id| self.items.get(id));
        // An item with `attempts` was given back, and does not wait for a turn.
        let ready_is_new = ready_item.is_some_and(|item| item.attempts.is_none());
        let must_take_turns = ready_is_new && delayed.is_some();
        if !must_take_turns {
            return Ok(ready.or(delayed));
        }

        // The script stores whose turn it is, which is a write.
        step.check_writable()?;
        let next = if self.is_turn_of_ready {
            ready
        } else {
            delayed
        };
        self.is_turn_of_ready = !self.is_turn_of_ready;
        Ok(next)
    }
}

/// How many items one claim looks at.
const MAX_SKIPPED: usize = 64;

/// The reasons for which a claim sets an item aside.
const RAN_OUT: &[u8] = b"the last claim ran out: its worker crashed or hung";
const NO_ATTEMPT_LEFT: &[u8] = b"no attempt was left";
