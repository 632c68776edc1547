//! Keeps the requests that are on one connection, and finds the reply to each. Does no I/O.

mod batch;
mod check;
mod entry;
mod joined_deletes;
mod joined_scripts;
mod replicas;
mod unanswered;

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use redis::Value;
use redlock_core::{Cause, Fault, Instant, Reply, Token};

use self::batch::BatchSize;
pub(crate) use self::batch::{Batch, BatchId, CallResult, LARGEST_BATCH, Mode};
pub(crate) use self::check::{Check, Checked};
pub(crate) use self::entry::{Answer, Delivery, Entry, Repeat};
use self::joined_deletes::UNEXPECTED;
pub(crate) use self::unanswered::Liveness;
use crate::redis::codec::{self, Capabilities, Next};
use crate::request::{Request, RequestId, Role};

/// The requests that were written on a connection, or must be written on no other.
///
/// If nothing is in flight, a request is written at once. Otherwise it waits until the task of the node has yielded
/// once, and is written together with all that wait by then. So a lone request waits for no other, and many share the
/// cost of one.
///
/// After a batch of several requests, the next request waits for others too, and the list of the batch is used again.
/// Without these two, 64 callers on five nodes get 9 % fewer leases.
pub(crate) struct Pipeline<S> {
    pub(crate) generation: u64,
    pub(crate) capabilities: Capabilities,
    /// When the server has last replied on this connection.
    pub(crate) replied_at: Option<Instant>,
    pub(crate) liveness: Liveness,
    /// How many replicas must confirm a write.
    pub(crate) replicas: u32,
    /// The check at the end of the next batch, which may have no requests.
    pub(crate) check: Option<Check>,
    mode: Mode,
    /// Written before all requests that wait at the node, because they came before them.
    unwritten: VecDeque<Entry<S>>,
    in_flight: VecDeque<SentBatch<S>>,
    in_flight_count: usize,
    last_batch: u64,
    /// Releases that were rejected and are sent again. Requests behind them find keys that should be gone.
    rejected_releases: Vec<(RequestId, Request)>,
    /// Once the connection is retired: the tokens of its unanswered acquires.
    acquiring: BTreeSet<Token>,
    spare: VecDeque<Entry<S>>,
    size: BatchSize,
    pub(crate) may_join: bool,
    /// The last batch had several requests, so more may follow soon.
    crowded: bool,
    /// A batch is being written. The next one must not overtake it.
    writing: bool,
}

struct SentBatch<S> {
    number: u64,
    written_at: Instant,
    commands: usize,
    /// A `WAIT` for the setting `replicas` follows its requests.
    waits: bool,
    /// It ends with a check.
    checks: bool,
    /// Thousands of requests may be cancelled at once. With this, each of them skips the batches before its own.
    last_id: Option<RequestId>,
    entries: VecDeque<Entry<S>>,
}

/// A batch whose replies are being read.
pub(crate) struct BatchReplies<S> {
    entries: VecDeque<Entry<S>>,
    /// One value for each command, or one result for all.
    values: Result<Vec<Value>, Result<Reply, Fault>>,
    /// How many earlier batches are still in flight.
    earlier: usize,
    /// Why replicas have not confirmed its writes.
    unconfirmed: Option<Cause>,
    /// Why the connection is closed, or its next reply may belong to another command.
    pub(crate) broken: Option<Cause>,
    /// Set if it ends with a check.
    pub(crate) checked: Option<Checked>,
    pub(crate) took: Duration,
}

/// Writing.
impl<S> Pipeline<S> {
    pub(crate) const fn new(generation: u64, capabilities: Capabilities, mode: Mode) -> Self {
        Self {
            generation,
            capabilities,
            replied_at: None,
            liveness: Liveness::Alive,
            replicas: 0,
            check: None,
            mode,
            unwritten: VecDeque::new(),
            in_flight: VecDeque::new(),
            in_flight_count: 0,
            last_batch: 0,
            rejected_releases: Vec::new(),
            acquiring: BTreeSet::new(),
            spare: VecDeque::new(),
            size: BatchSize::new(),
            may_join: true,
            crowded: false,
            writing: false,
        }
    }

    /// Queues a request for this connection.
    pub(crate) fn push(&mut self, entry: Entry<S>) {
        self.unwritten.push_back(entry);
    }

    /// Whether there is a batch to write, if `waiting` requests of the node may be a part of it.
    pub(crate) fn can_write(&self, waiting: usize) -> bool {
        let has_room = match self.mode {
            // A `WAIT` blocks its connection, so the timeouts of several would add up.
            Mode::Batches
                if self.replicas > 0 && self.in_flight.iter().any(|batch| batch.waits) =>
            {
                false
            }
            Mode::Batches if waiting < LARGEST_BATCH && self.is_checking() => false,
            Mode::Batches => self.in_flight.len() < MOST_BATCHES,
            Mode::Trial => self.in_flight.is_empty(),
            Mode::Singly | Mode::Retired => true,
        };
        (waiting + self.unwritten.len() > 0 || self.check.is_some()) && has_room && !self.writing
    }

    /// Whether nothing is in flight, and no further request is expected.
    pub(crate) fn is_quiet(&self) -> bool {
        self.in_flight.is_empty() && !self.crowded
    }

    /// Returns the next batch. From here on, its requests may have been executed.
    pub(crate) fn write(
        &mut self,
        now: Instant,
        waiting: &mut VecDeque<Entry<S>>,
    ) -> Option<Batch> {
        if !self.can_write(waiting.len()) {
            return None;
        }
        let most = match self.mode {
            Mode::Trial | Mode::Singly => 1,
            _ => self.size.count(self.unwritten.iter().chain(waiting.iter())),
        };
        let mut entries = mem::take(&mut self.spare);
        if self.unwritten.is_empty() && waiting.len() <= most {
            mem::swap(&mut entries, waiting);
        } else {
            for queue in [&mut self.unwritten, waiting] {
                entries.extend(queue.drain(..queue.len().min(most - entries.len())));
            }
        }
        for entry in &mut entries {
            entry.after_silence |= self.liveness == Liveness::Untested;
            // A release that is written late must not lengthen its span.
            match entry.request.delayed().map(|release| release.ttl(now)) {
                None => {}
                Some(None) => (entry.request, entry.syntax) = (entry.request.to_delete(), None),
                Some(left) => entry.request.ttl = left.min(entry.request.ttl),
            }
        }
        let batch = entries.make_contiguous();
        let mut commands = joined_deletes::pack(batch, &mut self.capabilities, self.may_join);
        let waits =
            self.replicas > 0 && replicas::pack_wait(batch, self.replicas, now, &mut commands);
        let checks = self
            .check
            .take()
            .map(|check| check.pack(&mut commands))
            .is_some();
        (self.crowded, self.writing) = (entries.len() > 2, self.mode != Mode::Singly);
        self.last_batch += 1;
        self.in_flight_count += entries.len();
        let (number, last_id) = (self.last_batch, entries.iter().map(|entry| entry.id).max());
        self.in_flight.push_back(SentBatch {
            number,
            written_at: now,
            commands: commands.len(),
            waits,
            checks,
            last_id,
            entries,
        });
        Some(Batch {
            id: BatchId {
                generation: self.generation,
                number,
            },
            commands,
        })
    }

    /// Notes that the last batch has its place in the order of the connection.
    pub(crate) const fn on_written(&mut self) {
        self.writing = false;
    }
}

/// Replies.
impl<S> Pipeline<S> {
    /// Takes out a batch whose call has ended. Pass it to [`next_answer`](Self::next_answer) until that returns `None`.
    pub(crate) fn take_batch(
        &mut self,
        now: Instant,
        number: u64,
        result: CallResult,
    ) -> Option<BatchReplies<S>> {
        let earlier = self
            .in_flight
            .binary_search_by_key(&number, |batch| batch.number)
            .ok()?;
        let SentBatch {
            written_at,
            commands,
            waits,
            checks,
            entries,
            ..
        } = self.in_flight.remove(earlier)?;
        self.in_flight_count -= entries.len();
        let (mut values, is_broken) = match result.values {
            Ok(values) if values.len() == commands => (Ok(values), false),
            Ok(_) => (Err(Err(UNEXPECTED)), true),
            Err(error) => {
                // A connection that fails at the first poll broke while it was idle, and has not taken the commands.
                let not_sent = result.at_once && error.is_connection_dropped();
                let reply = match codec::error_reply(&error) {
                    Err(Fault::Unknown(cause)) if not_sent => Err(Fault::NotExecuted(cause)),
                    // It is the error of one of the commands. The others may have been executed.
                    Ok(_) if commands > 1 => Err(UNEXPECTED),
                    reply => reply,
                };
                (Err(reply), codec::breaks_connection(&error))
            }
        };
        let mut broken = None;
        if let Err(Err(fault)) = &values {
            broken = is_broken.then(|| fault.cause().clone());
        } else {
            self.replied_at = Some(now);
            if self.liveness == Liveness::Untested {
                self.liveness = Liveness::Alive;
            }
            if self.mode == Mode::Trial {
                self.mode = Mode::Batches;
            }
        }
        if let Ok(values) = &values {
            self.size.learn(&entries, values);
        }
        let checked = values.as_mut().ok().filter(|_| checks).map(Checked::read);
        let wait = values.as_mut().ok().filter(|_| waits).and_then(Vec::pop);
        let unconfirmed = wait.and_then(|value| replicas::read_wait(value, self.replicas));
        Some(BatchReplies {
            checked,
            entries,
            values,
            earlier,
            unconfirmed,
            broken,
            took: now.saturating_since(written_at),
        })
    }

    /// Returns the next request of a batch that is not sent again on this connection. `waiting` are the requests of
    /// the node that are not written yet.
    #[inline]
    pub(crate) fn next_answer(
        &mut self,
        batch: &mut BatchReplies<S>,
        waiting: &VecDeque<Entry<S>>,
    ) -> Option<Answer<S>> {
        while let Some(mut entry) = batch.entries.pop_front() {
            if let Some(token) = entry.request.token_of(Role::Release) {
                let earlier = self
                    .in_flight
                    .iter_mut()
                    .take(batch.earlier)
                    .flat_map(|batch| &mut batch.entries);
                earlier.for_each(|other| other.overtaken |= other.request.token == Some(token));
            }
            match self.judge(&mut entry, batch, waiting) {
                Next::Done(mut reply) => {
                    if self.replicas > 0 {
                        reply = reply.and_then(|it| {
                            replicas::confirm(&entry, it, batch.unconfirmed.as_ref())
                        });
                    }
                    self.forget(entry.id, entry.request.token_of(Role::Acquire));
                    return Some(entry.answer(reply));
                }
                Next::Again(fault) => {
                    if entry.request.role == Role::Release {
                        self.rejected_releases
                            .push((entry.id, entry.request.clone()));
                    }
                    self.unwritten.push_back(entry.answer(Err(fault)).retry());
                }
            }
        }
        // The list is kept for the next batch. Callers and the task run on different threads, and it is slow to free
        // memory that another thread has allocated.
        if (self.spare.capacity()..=LARGEST_BATCH).contains(&batch.entries.capacity()) {
            mem::swap(&mut self.spare, &mut batch.entries);
        }
        None
    }

    #[inline]
    fn judge(
        &mut self,
        entry: &mut Entry<S>,
        batch: &mut BatchReplies<S>,
        waiting: &VecDeque<Entry<S>>,
    ) -> Next {
        let (command, joined) = entry.place;
        let reply = match batch
            .values
            .as_mut()
            .map(|values| values.get_mut(usize::from(command)))
        {
            Ok(Some(value)) if joined.is_some() && entry.request.is_script() => {
                joined_scripts::take_reply(entry, value)
            }
            Ok(Some(value)) if joined.is_some() => Ok(codec::reply(value.clone())),
            Ok(Some(value)) => Ok(codec::reply(mem::replace(value, Value::Nil))),
            Ok(None) => Err(UNEXPECTED),
            Err(reply) => reply.clone(),
        };
        if let Some(place) = joined.filter(|_| !entry.request.is_script()) {
            return joined_deletes::read(
                entry,
                place,
                reply,
                &mut self.capabilities,
                &mut self.may_join,
            );
        }
        // The script for several deletes ran on another server: a proxy has sent it to the one with another of its keys.
        self.may_join &= !(entry.missed && reply == Ok(Reply::Int(1)));
        let (is_wanted, request) = (entry.is_wanted(), &entry.request);
        // An acquire is not sent again if its release has followed it, because the release would come first.
        let may_resend = || match request.token_of(Role::Acquire) {
            None => is_wanted,
            token => {
                let written = self.in_flight.iter().flat_map(|batch| &batch.entries);
                let mut others = written
                    .chain(&batch.entries)
                    .chain(&self.unwritten)
                    .chain(waiting);
                is_wanted
                    && !entry.overtaken
                    && !others.any(|other| other.request.token_of(Role::Release) == token)
            }
        };
        let Some(syntax) = &mut entry.syntax else {
            return Next::Done(reply);
        };
        let next = syntax.on_reply(&mut self.capabilities, request, may_resend, reply);
        // A key whose release is sent again does not count as taken: the acquire follows the release once more.
        let shares_key = |(_, release): &(_, Request)| {
            release
                .keys()
                .iter()
                .any(|key| request.keys().contains(key))
        };
        match &next {
            Next::Done(Ok(reply))
                if !self.rejected_releases.is_empty()
                    && (request.description.is_taken)(reply)
                    && self.rejected_releases.iter().any(shares_key)
                    && may_resend() =>
            {
                Next::Again(codec::NOT_EXECUTED)
            }
            _ => next,
        }
    }

    #[inline]
    fn forget(&mut self, id: RequestId, acquired: Option<Token>) {
        self.rejected_releases.retain(|(other, _)| *other != id);
        if let Some(token) = acquired {
            self.acquiring.remove(&token);
        }
    }
}

/// While this many batches are in flight, new requests wait, and so make larger batches.
const MOST_BATCHES: usize = 32;
