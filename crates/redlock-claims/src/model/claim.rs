//! Models the script that claims the next item.

use std::sync::Arc;

use redlock_core::{Reply, ServerError};

use super::items::{Bytes, Item, MOST_IN_A_ROW, Place, Queue, Step, entry, goes_alone};
use super::suspects::FirstLater;

impl Queue {
    pub(super) fn claim(
        &mut self,
        step: &Step,
        token: &[u8],
        ttl: i64,
        most: i64,
        proposal: i64,
    ) -> Result<Reply, ServerError> {
        let may_go_alone = !self.runs_one_alone(step.now);
        let (suspect_is_next, mut put_off) = (may_go_alone && !self.was_alone, 0);
        for _ in 0..MOST_SKIPPED {
            let later = self.first_later(step.now);
            let suspect = later
                .suspect
                .as_ref()
                .filter(|_| may_go_alone)
                .map(|(_, id)| Arc::clone(id));
            let other = match suspect {
                Some(_) if suspect_is_next => None,
                _ => self.next_other(step, &later, put_off >= MOST_IN_A_ROW)?,
            };
            if self.tokens.contains_key(token) {
                return Err(ServerError::new("ERR", "the token has an item"));
            }
            let may_put_off = other.is_some() && !suspect_is_next;
            let Some((id, item)) = other
                .or(suspect)
                .map_or(Ok(None), |id| self.take(step, &id))?
            else {
                let next = self
                    .claimed
                    .first()
                    .map(|(end, _)| *end)
                    .into_iter()
                    .chain(later.due())
                    .min();
                return Ok(Reply::Int(
                    next.map_or(-1, |time| time.saturating_sub(step.now)),
                ));
            };
            let (attempts, has_run_out) = (
                item.attempts.unwrap_or(0),
                matches!(item.place, Place::Claimed(..)),
            );
            let is_suspect = (has_run_out || item.has_crashed) && goes_alone(attempts, most);
            if attempts >= most {
                let reason = if has_run_out {
                    RAN_OUT
                } else {
                    NO_ATTEMPT_LEFT
                };
                self.put(
                    id,
                    Item {
                        place: Place::Failed(step.now, reason.into()),
                        ..item
                    },
                );
            } else if is_suspect && may_put_off {
                let place = self.put_off(step.now, later.due());
                self.put(
                    id,
                    Item {
                        place,
                        has_crashed: true,
                        ..item
                    },
                );
                put_off += 1;
            } else {
                self.fence = proposal.max(self.fence.saturating_add(1));
                self.was_alone = is_suspect;
                if is_suspect {
                    self.alone = Some(token.into());
                }
                let reply = Reply::Array(entry(self.fence, &id, &item.payload, attempts + 1));
                let place = Place::Claimed(step.now.saturating_add(ttl), token.into());
                self.put(
                    id,
                    Item {
                        attempts: Some(attempts + 1),
                        place,
                        has_crashed: false,
                        ..item
                    },
                );
                return Ok(reply);
            }
        }
        Ok(Reply::Int(0))
    }

    /// Returns the next id, without the suspects that are put off. With `lets_pass`, the places where suspects may be come last.
    fn next_other(
        &mut self,
        step: &Step,
        later: &FirstLater,
        lets_pass: bool,
    ) -> Result<Option<Bytes>, ServerError> {
        let due = |entry: Option<&(i64, Bytes)>| {
            entry
                .filter(|(time, _)| *time <= step.now)
                .map(|(_, member)| Arc::clone(member))
        };
        let run_out = due(self.claimed.first()).and_then(|token| self.tokens.get(&token).cloned());
        Ok(
            match (self.ready.front().cloned(), due(later.delayed.as_ref())) {
                (ready, delayed) if lets_pass => delayed.or(ready).or(run_out),
                _ if run_out.is_some() => run_out,
                (Some(ready), Some(delayed))
                    if self
                        .items
                        .get(&ready)
                        .is_some_and(|item| item.attempts.is_none()) =>
                {
                    step.writable.clone()?;
                    self.is_turn_of_ready = !self.is_turn_of_ready;
                    Some(if self.is_turn_of_ready {
                        delayed
                    } else {
                        ready
                    })
                }
                (ready, delayed) => ready.or(delayed),
            },
        )
    }
}

/// How many items one claim looks at.
const MOST_SKIPPED: usize = 64;

/// The reasons for which a claim sets an item aside.
const RAN_OUT: &[u8] = b"the last claim ran out: its worker crashed or hung";
const NO_ATTEMPT_LEFT: &[u8] = b"no attempt was left";
