//! Keeps the items of one queue. Unlike on a server, a script is never executed in part, so each
//! item is in one place.
//!
//! An item is moved by [`Queue::take`] and [`Queue::put`], which keep the lists in step with its
//! [`Place`]. A *suspect* is an item that is back after crashes of its workers. It is handed out
//! *alone*, while no other suspect is claimed, and is *put off* to `later` until then.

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
    pub(super) fence: i64,
    pub(super) completed: i64,
    /// Whether a ready item comes before the next delayed one.
    pub(super) is_turn_of_ready: bool,
    /// The token of the claim whose item was handed out alone.
    pub(super) alone: Option<Bytes>,
    /// Whether the last item was handed out alone.
    pub(super) was_alone: bool,
    /// The time up to which the entries of `later` are suspects.
    pub(super) suspects: Option<i64>,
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
    pub(super) has_crashed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// Since this time.
    Ready(i64),
    /// Due at this time.
    Later(i64),
    /// Until this time, by this token.
    Claimed(i64, Bytes),
    /// Since this time, for this reason.
    Failed(i64, Bytes),
}

/// The server while one script runs.
pub(super) struct Step {
    /// In milliseconds.
    pub(super) now: i64,
    pub(super) writable: Result<(), ServerError>,
    /// How often the script changes the key that wakes workers.
    pub(super) wakes: u32,
}

impl Step {
    /// Fails if the server refuses writes. Called where the script writes first.
    pub(super) fn check_writable(&self) -> Result<(), ServerError> {
        self.writable.clone()
    }

    /// Returns the place of an item that waits for a worker, and wakes the workers.
    const fn offer(&mut self, delay: i64) -> Place {
        self.wakes += 1;
        if delay == 0 {
            Place::Ready(self.now)
        } else {
            Place::Later(self.now.saturating_add(delay))
        }
    }
}

impl Queue {
    /// Adds an item unless its id is known, and returns whether it is new.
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
        step.check_writable()?;

        let item = Item {
            payload: payload.into(),
            attempts: None,
            place: step.offer(delay),
            has_crashed: false,
        };
        self.put(id.into(), item);
        self.is_used = true;
        Ok(true)
    }

    /// Adds an item, or gives a known one this payload and all attempts. Returns whether it is new.
    pub(super) fn update(
        &mut self,
        step: &mut Step,
        id: &[u8],
        payload: &[u8],
    ) -> Result<bool, ServerError> {
        let Some(item) = self.items.get_mut(id) else {
            return self.add(step, id, payload, 0);
        };
        step.check_writable()?;

        // A suspect that is put off gets a time in the past.
        let was_put_off =
            item.has_crashed && matches!(item.place, Place::Later(time) if time < step.now);
        item.payload = payload.into();
        item.attempts = None;
        item.has_crashed = false;

        // With its new payload the item is no suspect, so it becomes a delayed item that is due.
        if was_put_off && let Some((id, mut item)) = self.take(step, id)? {
            step.wakes += 1;
            item.place = Place::Later(step.now);
            self.put(id, item);
        }

        // If the item was set aside, it is queued again. Otherwise this does nothing.
        self.revive(step, id)?;
        Ok(false)
    }

    /// Lets a claim end after `ttl`. Returns false if the token has no item.
    pub(super) fn prolong(
        &mut self,
        step: &Step,
        token: &[u8],
        ttl: i64,
    ) -> Result<bool, ServerError> {
        // Taking the item out forgets that it runs alone, but its claim goes on.
        let alone = self.alone.clone();
        let Some((id, mut item)) = self.take_claimed(step, token)? else {
            return Ok(false);
        };

        item.place = Place::Claimed(step.now.saturating_add(ttl), token.into());
        self.put(id, item);
        self.alone = alone;
        Ok(true)
    }

    /// Returns whether this token has an item.
    pub(super) fn is_claimed_by(&self, token: &[u8]) -> bool {
        self.tokens.contains_key(token)
    }

    /// Deletes the item of a claim, or queues it again if it was updated meanwhile. Returns false
    /// if the token has no item.
    pub(super) fn complete(&mut self, step: &mut Step, token: &[u8]) -> Result<bool, ServerError> {
        let Some((id, mut item)) = self.end_claim(step, token)? else {
            return Ok(false);
        };
        self.completed += 1;

        // A claim sets `attempts`, and only an update resets it while the claim lasts.
        let was_updated = item.attempts.is_none();
        if was_updated {
            item.place = step.offer(0);
            self.put(id, item);
        }

        Ok(true)
    }

    /// Ends a claim, and queues its item again, or after its last attempt sets it aside with
    /// `reason`. `outcome` is `failed`, `dropped`, or `unused` if the attempt does not count.
    /// Returns false if the token has no item.
    pub(super) fn give_back(
        &mut self,
        step: &mut Step,
        token: &[u8],
        delay: i64,
        outcome: &[u8],
        max_attempts: i64,
        reason: &[u8],
    ) -> Result<bool, ServerError> {
        let is_unused = outcome == b"unused";
        let is_dropped = outcome == b"dropped";
        let ran_alone = self.alone.as_deref() == Some(token);
        let Some((id, mut item)) = self.end_claim(step, token)? else {
            return Ok(false);
        };

        let attempts = match item.attempts {
            Some(attempts) if is_unused => attempts - 1,
            Some(attempts) => attempts,
            // The item was updated during its claim.
            None => 0,
        };
        item.attempts = Some(attempts);
        // A suspect that is given back unused stays one.
        item.has_crashed = is_dropped || (is_unused && ran_alone);
        item.place = if attempts >= max_attempts {
            Place::Failed(step.now, reason.into())
        } else {
            step.offer(delay)
        };

        // An item that is given back goes to the front of `ready`, where many suspects would hold
        // up all other items. So if `ready` is long enough for that, a suspect waits in `later`.
        let is_suspect = is_dropped && goes_alone(attempts, max_attempts);
        let is_ready = matches!(item.place, Place::Ready(_));
        if is_suspect && is_ready && self.ready.len() >= MAX_SUSPECTS_IN_A_ROW {
            item.place = self.put_off(step.now, self.first_later(step.now).due());
        }

        self.put(id, item);
        Ok(true)
    }

    /// Queues an item that was set aside, with all attempts. Returns false if there is none.
    pub(super) fn revive(&mut self, step: &mut Step, id: &[u8]) -> Result<bool, ServerError> {
        let place = self.items.get(id).map(|item| &item.place);
        if !matches!(place, Some(Place::Failed(..))) {
            return Ok(false);
        }
        let Some((id, mut item)) = self.take(step, id)? else {
            return Ok(false);
        };

        item.attempts = None;
        item.place = step.offer(0);
        item.has_crashed = false;
        self.put(id, item);
        Ok(true)
    }

    pub(super) fn remove(&mut self, step: &mut Step, id: &[u8]) -> Result<bool, ServerError> {
        let taken = match self.items.get(id).map(|item| item.place.clone()) {
            Some(Place::Claimed(_, token)) => self.end_claim(step, &token)?,
            _ => self.take(step, id)?,
        };
        Ok(taken.is_some())
    }

    /// Takes the item of a claim. If that ran alone, wakes a worker for the next suspect.
    fn end_claim(
        &mut self,
        step: &mut Step,
        token: &[u8],
    ) -> Result<Option<(Bytes, Item)>, ServerError> {
        let is_alone = self.alone.as_deref() == Some(token);
        let taken = self.take_claimed(step, token)?;
        step.wakes += u32::from(is_alone);
        Ok(taken)
    }

    pub(super) fn take_claimed(
        &mut self,
        step: &Step,
        token: &[u8],
    ) -> Result<Option<(Bytes, Item)>, ServerError> {
        match self.tokens.get(token).cloned() {
            Some(id) => self.take(step, &id),
            None => Ok(None),
        }
    }

    /// Removes an item from the queue and from the list of its place, and returns it with its id.
    pub(super) fn take(
        &mut self,
        step: &Step,
        id: &[u8],
    ) -> Result<Option<(Bytes, Item)>, ServerError> {
        if self.items.contains_key(id) {
            step.check_writable()?;
        }
        let Some((id, item)) = self.items.remove_entry(id) else {
            return Ok(None);
        };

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

    /// Stores an item, and adds it to the list of its place.
    pub(super) fn put(&mut self, id: Bytes, item: Item) {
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
    vec![
        text(number.to_string().as_bytes()),
        text(id),
        text(payload),
        Reply::Int(attempt),
    ]
}

/// Whether an item that is back after a crash is a suspect.
pub(super) const fn goes_alone(attempts: i64, max_attempts: i64) -> bool {
    let min_attempts = if max_attempts > 2 { 2 } else { 1 };
    attempts >= min_attempts
}

/// How many suspects another item has before it at most.
pub(super) const MAX_SUSPECTS_IN_A_ROW: usize = 32;
