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
    pub(super) fence: i64,
    pub(super) completed: i64,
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
    /// How often the script changes the key that wakes workers.
    pub(super) wakes: u32,
}

impl Step {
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
        self.put(
            id.into(),
            Item {
                payload: payload.into(),
                attempts: None,
                place,
                has_crashed: false,
            },
        );
        Ok(true)
    }

    pub(super) fn update(
        &mut self,
        step: &mut Step,
        id: &[u8],
        payload: &[u8],
    ) -> Result<bool, ServerError> {
        let Some(item) = self.items.get_mut(id) else {
            return self.add(step, id, payload, 0);
        };
        step.writable.clone()?;
        let has_waited =
            item.has_crashed && matches!(item.place, Place::Later(time) if time < step.now);
        (item.payload, item.attempts, item.has_crashed) = (payload.into(), None, false);
        if has_waited && let Some((id, item)) = self.take(step, id)? {
            step.wakes += 1;
            self.put(
                id,
                Item {
                    place: Place::Later(step.now),
                    ..item
                },
            );
        }
        self.revive(step, id).map(|_| false)
    }

    pub(super) fn prolong(
        &mut self,
        step: &Step,
        token: &[u8],
        ttl: i64,
    ) -> Result<bool, ServerError> {
        let alone = self.alone.clone();
        let Some((id, item)) = self.take_claimed(step, token)? else {
            return Ok(false);
        };
        self.put(
            id,
            Item {
                place: Place::Claimed(step.now.saturating_add(ttl), token.into()),
                ..item
            },
        );
        self.alone = alone;
        Ok(true)
    }

    pub(super) fn complete(&mut self, step: &mut Step, token: &[u8]) -> Result<bool, ServerError> {
        let Some((id, item)) = self.end_claim(step, token)? else {
            return Ok(false);
        };
        self.completed += 1;
        if item.attempts.is_none() {
            self.put(
                id,
                Item {
                    place: step.offer(0),
                    ..item
                },
            );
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
        let has_crashed =
            attempt == b"dropped" || (is_unused && self.alone.as_deref() == Some(token));
        let Some((id, item)) = self.end_claim(step, token)? else {
            return Ok(false);
        };
        let attempts = item
            .attempts
            .map_or(0, |attempts| attempts - i64::from(is_unused));
        let mut place = if attempts >= most {
            Place::Failed(step.now, reason.into())
        } else {
            step.offer(delay)
        };
        let is_suspect = attempt == b"dropped" && goes_alone(attempts, most);
        if is_suspect && matches!(place, Place::Ready(_)) && self.ready.len() >= MOST_IN_A_ROW {
            place = self.put_off(step.now, self.first_later(step.now).due());
        }
        self.put(
            id,
            Item {
                attempts: Some(attempts),
                place,
                has_crashed,
                ..item
            },
        );
        Ok(true)
    }

    pub(super) fn revive(&mut self, step: &mut Step, id: &[u8]) -> Result<bool, ServerError> {
        if self
            .items
            .get(id)
            .is_some_and(|item| matches!(item.place, Place::Failed(..)))
            && let Some((id, item)) = self.take(step, id)?
        {
            self.put(
                id,
                Item {
                    attempts: None,
                    place: step.offer(0),
                    has_crashed: false,
                    ..item
                },
            );
            return Ok(true);
        }
        Ok(false)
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
        self.tokens
            .get(token)
            .cloned()
            .map_or(Ok(None), |id| self.take(step, &id))
    }

    pub(super) fn take(
        &mut self,
        step: &Step,
        id: &[u8],
    ) -> Result<Option<(Bytes, Item)>, ServerError> {
        if self.items.contains_key(id) {
            step.writable.clone()?;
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
pub(super) const fn goes_alone(attempts: i64, most: i64) -> bool {
    attempts >= if most > 2 { 2 } else { 1 }
}

/// How many suspects another item has before it at most.
pub(super) const MOST_IN_A_ROW: usize = 32;
