//! Keeps the items of one queue. Unlike on a server, a script is never executed in part, so each item is in one place.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use redlock_core::{Reply, ServerError};

pub(super) type Bytes = Arc<[u8]>;

/// Members by a time in milliseconds.
pub(super) type SortedSet = BTreeSet<(i64, Bytes)>;

/// The keys of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) items: BTreeMap<Bytes, Item>,
    /// The id that each token has.
    pub(super) tokens: BTreeMap<Bytes, Bytes>,
    pub(super) ready: VecDeque<Bytes>,
    pub(super) later: SortedSet,
    pub(super) claimed: SortedSet,
    pub(super) failed: SortedSet,
    fence: i64,
    pub(super) completed: i64,
    is_turn_of_ready: bool,
    /// The token of the claim whose item was handed out alone.
    alone: Option<Bytes>,
    /// Whether an item was ever added.
    pub(super) is_used: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) payload: Bytes,
    /// `None` until this payload is claimed.
    pub(super) attempts: Option<i64>,
    pub(super) place: Place,
    /// Whether it waits because its claim has run out or was dropped.
    has_crashed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// Since this time.
    Ready(i64),
    Later(i64),
    Claimed(i64, Bytes),
    /// With the reason.
    Failed(i64, Bytes),
}

/// The server while one script runs.
pub(super) struct Step {
    /// In milliseconds.
    pub(super) now: i64,
    pub(super) writable: Result<(), ServerError>,
    /// Whether the script wakes workers.
    pub(super) wakes: bool,
}

impl Step {
    /// Returns the place of an item that waits for a worker, and wakes the workers.
    const fn offer(&mut self, delay: i64) -> Place {
        self.wakes = true;
        if delay == 0 { Place::Ready(self.now) } else { Place::Later(self.now.saturating_add(delay)) }
    }
}

impl Queue {
    pub(super) fn add(
        &mut self,
        step: &mut Step,
        id: &[u8],
        payload: &[u8],
        delay: i64,
    ) -> Result<bool, ServerError> {
        if self.items.contains_key(id) {
            return Ok(false);
        }
        step.writable.clone()?;
        self.is_used = true;
        let place = step.offer(delay);
        self.put(id.into(), Item { payload: payload.into(), attempts: None, place, has_crashed: false });
        Ok(true)
    }

    pub(super) fn update(&mut self, step: &mut Step, id: &[u8], payload: &[u8]) -> Result<bool, ServerError> {
        let Some(item) = self.items.get_mut(id) else { return self.add(step, id, payload, 0) };
        step.writable.clone()?;
        (item.payload, item.attempts, item.has_crashed) = (payload.into(), None, false);
        self.revive(step, id).map(|_| false)
    }

    pub(super) fn claim(
        &mut self,
        step: &Step,
        token: &[u8],
        ttl: i64,
        most: i64,
        proposal: i64,
    ) -> Result<Reply, ServerError> {
        if self.tokens.contains_key(token) {
            return Err(ServerError::new("ERR", "the token has an item"));
        }
        let mut wait = 0;
        for _ in 0..MOST_SKIPPED {
            let Some((id, item)) = self.take_next(step)? else {
                let next = self.claimed.first().into_iter().chain(self.later.first()).min();
                return Ok(Reply::Int(next.map_or(-1, |(time, _)| time.saturating_sub(step.now))));
            };
            let (attempts, has_run_out) =
                (item.attempts.unwrap_or(0), matches!(item.place, Place::Claimed(..)));
            let goes_alone = (has_run_out || item.has_crashed) && attempts >= if most > 2 { 2 } else { 1 };
            wait = 0;
            if attempts >= most {
                let reason = if has_run_out { RAN_OUT } else { NO_ATTEMPT_LEFT };
                self.put(id, Item { place: Place::Failed(step.now, reason.into()), ..item });
            } else if goes_alone && self.runs_one_alone(step.now) {
                if matches!(item.place, Place::Later(_)) && self.ready.is_empty() {
                    wait = PAUSE;
                }
                self.put(
                    id,
                    Item { place: Place::Later(step.now.saturating_add(PAUSE)), has_crashed: true, ..item },
                );
            } else {
                self.fence = proposal.max(self.fence.saturating_add(1));
                if goes_alone {
                    self.alone = Some(token.into());
                }
                let reply = Reply::Array(entry(self.fence, &id, &item.payload, attempts + 1));
                let place = Place::Claimed(step.now.saturating_add(ttl), token.into());
                self.put(id, Item { attempts: Some(attempts + 1), place, has_crashed: false, ..item });
                return Ok(reply);
            }
        }
        Ok(Reply::Int(wait))
    }

    pub(super) fn prolong(&mut self, step: &Step, token: &[u8], ttl: i64) -> Result<bool, ServerError> {
        let alone = self.alone.clone();
        let Some((id, item)) = self.take_claimed(step, token)? else { return Ok(false) };
        self.put(id, Item { place: Place::Claimed(step.now.saturating_add(ttl), token.into()), ..item });
        self.alone = alone;
        Ok(true)
    }

    pub(super) fn complete(&mut self, step: &mut Step, token: &[u8]) -> Result<bool, ServerError> {
        let Some((id, item)) = self.take_claimed(step, token)? else { return Ok(false) };
        self.completed += 1;
        if item.attempts.is_none() {
            self.put(id, Item { place: step.offer(0), ..item });
        }
        Ok(true)
    }

    pub(super) fn give_back(
        &mut self,
        step: &mut Step,
        token: &[u8],
        delay: i64,
        attempt: &[u8],
        most: i64,
        reason: &[u8],
    ) -> Result<bool, ServerError> {
        let is_unused = attempt == b"unused";
        let has_crashed = attempt == b"dropped" || (is_unused && self.alone.as_deref() == Some(token));
        let Some((id, item)) = self.take_claimed(step, token)? else { return Ok(false) };
        let attempts = item.attempts.map_or(0, |attempts| attempts - i64::from(is_unused));
        let place = if attempts >= most { Place::Failed(step.now, reason.into()) } else { step.offer(delay) };
        self.put(id, Item { attempts: Some(attempts), place, has_crashed, ..item });
        Ok(true)
    }

    pub(super) fn revive(&mut self, step: &mut Step, id: &[u8]) -> Result<bool, ServerError> {
        if self.items.get(id).is_some_and(|item| matches!(item.place, Place::Failed(..)))
            && let Some((id, item)) = self.take(step, id)?
        {
            self.put(id, Item { attempts: None, place: step.offer(0), has_crashed: false, ..item });
            return Ok(true);
        }
        Ok(false)
    }

    pub(super) fn remove(&mut self, step: &Step, id: &[u8]) -> Result<bool, ServerError> {
        Ok(self.take(step, id)?.is_some())
    }

    /// Whether the item that was handed out alone has a claim that has not run out.
    fn runs_one_alone(&self, now: i64) -> bool {
        let item = self.alone.as_ref().and_then(|token| self.items.get(self.tokens.get(token)?));
        item.is_some_and(|item| matches!(item.place, Place::Claimed(end, _) if end > now))
    }

    /// Takes the item that is handed out next.
    fn take_next(&mut self, step: &Step) -> Result<Option<(Bytes, Item)>, ServerError> {
        let due =
            |set: &SortedSet| set.first().filter(|(time, _)| *time <= step.now).map(|(_, it)| Arc::clone(it));
        if let Some(token) = due(&self.claimed) {
            return self.take_claimed(step, &token);
        }
        let id = match (self.ready.front().cloned(), due(&self.later)) {
            (Some(ready), Some(delayed))
                if self.items.get(&ready).is_some_and(|item| item.attempts.is_none()) =>
            {
                step.writable.clone()?;
                self.is_turn_of_ready = !self.is_turn_of_ready;
                if self.is_turn_of_ready { delayed } else { ready }
            }
            (Some(id), _) | (None, Some(id)) => id,
            (None, None) => return Ok(None),
        };
        self.take(step, &id)
    }

    fn take_claimed(&mut self, step: &Step, token: &[u8]) -> Result<Option<(Bytes, Item)>, ServerError> {
        self.tokens.get(token).cloned().map_or(Ok(None), |id| self.take(step, &id))
    }

    fn take(&mut self, step: &Step, id: &[u8]) -> Result<Option<(Bytes, Item)>, ServerError> {
        if self.items.contains_key(id) {
            step.writable.clone()?;
        }
        let Some((id, item)) = self.items.remove_entry(id) else { return Ok(None) };
        match &item.place {
            Place::Ready(_) => {
                if let Some(index) = self.ready.iter().position(|ready| *ready == id) {
                    self.ready.remove(index);
                }
            }
            Place::Later(time) => _ = self.later.remove(&(*time, Arc::clone(&id))),
            Place::Failed(time, _) => _ = self.failed.remove(&(*time, Arc::clone(&id))),
            Place::Claimed(time, token) => {
                self.claimed.remove(&(*time, Arc::clone(token)));
                self.tokens.remove(token);
                self.alone.take_if(|alone| alone == token);
            }
        }
        Ok(Some((id, item)))
    }

    fn put(&mut self, id: Bytes, item: Item) {
        let member = Arc::clone(&id);
        match &item.place {
            // A ready item with `attempts` was given back, and is the next to be claimed.
            Place::Ready(_) if item.attempts.is_some() => self.ready.push_front(member),
            Place::Ready(_) => self.ready.push_back(member),
            Place::Later(time) => _ = self.later.insert((*time, member)),
            Place::Failed(time, _) => _ = self.failed.insert((*time, member)),
            Place::Claimed(time, token) => {
                self.claimed.insert((*time, Arc::clone(token)));
                self.tokens.insert(Arc::clone(token), member);
            }
        }
        self.items.insert(id, item);
    }
}

/// Returns an item behind its fencing token or its time.
pub(super) fn entry(number: i64, id: &[u8], payload: &[u8], attempt: i64) -> Vec<Reply> {
    let text = |bytes: &[u8]| Reply::Text(bytes.into());
    vec![text(number.to_string().as_bytes()), text(id), text(payload), Reply::Int(attempt)]
}

/// How many items one claim looks at.
const MOST_SKIPPED: usize = 64;

/// For how many milliseconds an item that goes alone is put off.
const PAUSE: i64 = 250;

/// The reasons for which a claim sets an item aside.
const RAN_OUT: &[u8] = b"the last claim ran out: its worker crashed or hung";
const NO_ATTEMPT_LEFT: &[u8] = b"no attempt was left";
