//! Keeps the items of one queue. Unlike on a server, a script is never executed in part, so each item is in one place.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Bound;

use crate::command::{Reply, ServerError};

type Bytes = Arc<[u8]>;

/// Members by a time in milliseconds.
type SortedSet = BTreeSet<(i64, Bytes)>;

/// The keys of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::memory) struct Queue {
    items: BTreeMap<Bytes, Item>,
    /// The id that each token has.
    tokens: BTreeMap<Bytes, Bytes>,
    ready: VecDeque<Bytes>,
    later: SortedSet,
    claimed: SortedSet,
    failed: SortedSet,
    fence: i64,
    completed: i64,
    is_turn_of_ready: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Item {
    payload: Bytes,
    /// `None` until this payload is claimed.
    attempts: Option<i64>,
    place: Place,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Place {
    Ready,
    Later(i64),
    Claimed(i64, Bytes),
    Failed(i64),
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
        if delay == 0 { Place::Ready } else { Place::Later(self.now.saturating_add(delay)) }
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
        self.put(id.into(), Item { payload: payload.into(), attempts: None, place: step.offer(delay) });
        Ok(true)
    }

    pub(super) fn update(&mut self, step: &mut Step, id: &[u8], payload: &[u8]) -> Result<bool, ServerError> {
        let Some(item) = self.items.get_mut(id) else { return self.add(step, id, payload, 0) };
        step.writable.clone()?;
        (item.payload, item.attempts) = (payload.into(), None);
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
        for _ in 0..MOST_SKIPPED {
            let Some((id, item)) = self.take_next(step)? else {
                let next = self.claimed.first().into_iter().chain(self.later.first()).min();
                return Ok(Reply::Int(next.map_or(-1, |(time, _)| time.saturating_sub(step.now))));
            };
            let attempt = item.attempts.unwrap_or(0) + 1;
            if attempt > most {
                self.put(id, Item { place: Place::Failed(step.now), ..item });
                continue;
            }
            self.fence = proposal.max(self.fence.saturating_add(1));
            let reply = entry(self.fence, &id, &item.payload, attempt);
            let place = Place::Claimed(step.now.saturating_add(ttl), token.into());
            self.put(id, Item { attempts: Some(attempt), place, ..item });
            return Ok(reply);
        }
        Ok(Reply::Int(0))
    }

    pub(super) fn prolong(&mut self, step: &Step, token: &[u8], ttl: i64) -> Result<bool, ServerError> {
        let Some((id, item)) = self.take_claimed(step, token)? else { return Ok(false) };
        self.put(id, Item { place: Place::Claimed(step.now.saturating_add(ttl), token.into()), ..item });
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
        is_counted: bool,
        most: i64,
    ) -> Result<bool, ServerError> {
        let Some((id, item)) = self.take_claimed(step, token)? else { return Ok(false) };
        let attempts = item.attempts.map_or(0, |attempts| attempts - i64::from(!is_counted));
        let place = if attempts >= most { Place::Failed(step.now) } else { step.offer(delay) };
        self.put(id, Item { attempts: Some(attempts), place, ..item });
        Ok(true)
    }

    pub(super) fn revive(&mut self, step: &mut Step, id: &[u8]) -> Result<bool, ServerError> {
        if self.items.get(id).is_some_and(|item| matches!(item.place, Place::Failed(_)))
            && let Some((id, item)) = self.take(step, id)?
        {
            self.put(id, Item { attempts: None, place: step.offer(0), ..item });
            return Ok(true);
        }
        Ok(false)
    }

    pub(super) fn remove(&mut self, step: &Step, id: &[u8]) -> Result<bool, ServerError> {
        Ok(self.take(step, id)?.is_some())
    }

    pub(super) fn backlog(&self, now: i64) -> Reply {
        let due = |set: &SortedSet| set.iter().take(MOST_DUE).take_while(|(time, _)| *time <= now).count();
        count(self.ready.len() + due(&self.later) + due(&self.claimed))
    }

    pub(super) fn counts(&self) -> Reply {
        let counts = [self.ready.len(), self.later.len(), self.claimed.len(), self.failed.len()].map(count);
        Reply::Array(counts.into_iter().chain([Reply::Int(self.completed)]).collect())
    }

    pub(super) fn failed(&self, most: i64, after: Option<(i64, Bytes)>) -> Reply {
        let failed = self.failed.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let (mut page, mut size) = (Vec::new(), 0);
        for ((time, id), _) in failed.zip(0..most) {
            let Some(item) = self.items.get(id).filter(|_| size < PAGE_SIZE) else { break };
            page.push(entry(*time, id, &item.payload, item.attempts.unwrap_or(0)));
            size += id.len() + item.payload.len();
        }
        Reply::Array(page)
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
            Place::Ready => {
                if let Some(index) = self.ready.iter().position(|ready| *ready == id) {
                    self.ready.remove(index);
                }
            }
            Place::Later(time) => _ = self.later.remove(&(*time, Arc::clone(&id))),
            Place::Failed(time) => _ = self.failed.remove(&(*time, Arc::clone(&id))),
            Place::Claimed(time, token) => {
                self.claimed.remove(&(*time, Arc::clone(token)));
                self.tokens.remove(token);
            }
        }
        Ok(Some((id, item)))
    }

    fn put(&mut self, id: Bytes, item: Item) {
        let member = Arc::clone(&id);
        match &item.place {
            // It was given back.
            Place::Ready if item.attempts.is_some() => self.ready.push_front(member),
            Place::Ready => self.ready.push_back(member),
            Place::Later(time) => _ = self.later.insert((*time, member)),
            Place::Failed(time) => _ = self.failed.insert((*time, member)),
            Place::Claimed(time, token) => {
                self.claimed.insert((*time, Arc::clone(token)));
                self.tokens.insert(Arc::clone(token), member);
            }
        }
        self.items.insert(id, item);
    }
}

/// Returns an item behind its fencing token or its time.
fn entry(number: i64, id: &[u8], payload: &[u8], attempt: i64) -> Reply {
    let text = |bytes: &[u8]| Reply::Text(bytes.into());
    Reply::Array(vec![text(number.to_string().as_bytes()), text(id), text(payload), Reply::Int(attempt)])
}

fn count(count: usize) -> Reply {
    Reply::Int(count.try_into().unwrap_or(i64::MAX))
}

/// How many items one claim looks at.
const MOST_SKIPPED: usize = 64;

/// How many items of one set count towards the backlog.
const MOST_DUE: usize = 511;

/// A page of failed items ends when it has this many bytes.
const PAGE_SIZE: usize = 256 * 1024;
