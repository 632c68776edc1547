//! Splits the result of the call that has written a batch into the replies to its requests.
//!
//! Requests are *joined* if one script carries several of them.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use redis::Value;
use redlock_core::{Cause, Fault, Instant, Reply};

use super::batch::{CallResult, MAX_BATCH, UNEXPECTED};
use super::entry::Entry;
use super::in_flight::SentBatch;
use super::joined_scripts;
use super::query::{Query, QueryReply};
use super::replicas::confirmation::ReplicaConfirmation;
use super::replicas::required;
use crate::redis::codec::{self, Mark};

/// A batch whose replies are being read.
pub(crate) struct BatchReplies<S> {
    number: u64,
    /// The requests whose replies are not read yet.
    entries: VecDeque<Entry<S>>,
    outcome: BatchOutcome,
    /// Why replicas have not confirmed its writes.
    wait_failure: Option<Cause>,
    /// Set if it ends with a query, unless the connection has broken.
    query: Option<Box<QueryReply>>,
    /// Set if that is a confirmation query.
    confirmation: Option<ReplicaConfirmation>,
    /// False only if the server has lacked the restart guard's mark after the requests.
    is_marked: bool,
    took: Duration,
}

/// How the call of a batch has ended.
enum BatchOutcome {
    /// With one value for each command.
    Values(Vec<Value>),
    /// With the server's error for its only command.
    Error(Reply),
    /// With one fault for all requests. The connection can be used further.
    Failed(Fault),
    /// With one fault for all requests. The connection is closed, or its next reply may belong to
    /// another command.
    Broken(Fault),
}

impl<S> BatchReplies<S> {
    /// Takes the result of a batch, and reads the replies to the commands behind its requests.
    /// `replicas` is how many must confirm a write.
    #[inline]
    pub(super) fn new(
        now: Instant,
        batch: SentBatch<S>,
        result: CallResult,
        replicas: u32,
    ) -> Self {
        let mut outcome = BatchOutcome::new(result, batch.commands);

        // A batch has its requests, the read of the mark and the query. It is read from its end.
        let mut query = None;
        let mut confirmation = None;
        let mut wait_failure = None;
        if let Some(sent) = &batch.query
            && let Some(reply) = outcome.take_query_reply(sent.commands)
        {
            if sent.confirmation.is_some() && reply.wait.is_some() {
                confirmation = Some(ReplicaConfirmation::new(&reply));
            }
            if let Some(count) = &reply.required {
                wait_failure = required::read_wait(count, replicas);
            }
            query = Some(reply);
        }

        let mut is_marked = true;
        if batch.reads_mark
            && let BatchOutcome::Values(values) = &mut outcome
            && let Some(mark) = values.pop()
        {
            is_marked = !Mark::is_missing_in(&codec::reply(mark));
        }

        Self {
            number: batch.number,
            entries: batch.entries,
            outcome,
            wait_failure,
            query,
            confirmation,
            is_marked,
            took: now.saturating_since(batch.written_at),
        }
    }

    /// Returns why the connection cannot be used any more, if that is so.
    pub(crate) fn broken(&self) -> Option<&Cause> {
        match &self.outcome {
            BatchOutcome::Broken(fault) => Some(fault.cause()),
            _ => None,
        }
    }

    /// Returns the time from the write to the end of the call.
    pub(crate) const fn took(&self) -> Duration {
        self.took
    }

    /// Returns whether the server may have had the restart guard's mark after the requests.
    pub(crate) const fn is_marked(&self) -> bool {
        self.is_marked
    }

    /// Takes out the reply to the query at the end of the batch.
    pub(crate) const fn take_query_reply(&mut self) -> Option<Box<QueryReply>> {
        self.query.take()
    }

    /// Takes out the result of the confirmation query, if the batch had one.
    pub(crate) const fn take_confirmation(&mut self) -> Option<ReplicaConfirmation> {
        self.confirmation.take()
    }

    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    pub(super) const fn has_server_replied(&self) -> bool {
        matches!(
            self.outcome,
            BatchOutcome::Values(_) | BatchOutcome::Error(_)
        )
    }

    pub(super) fn values(&self) -> Option<&[Value]> {
        match &self.outcome {
            BatchOutcome::Values(values) => Some(values),
            _ => None,
        }
    }

    /// Returns why replicas have not confirmed the writes of the batch.
    pub(super) const fn wait_failure(&self) -> Option<&Cause> {
        self.wait_failure.as_ref()
    }

    /// Returns the requests that are not taken out yet.
    pub(super) const fn entries(&self) -> &VecDeque<Entry<S>> {
        &self.entries
    }

    #[inline]
    pub(super) fn pop_entry(&mut self) -> Option<Entry<S>> {
        self.entries.pop_front()
    }

    /// Takes out the reply to one request of the batch.
    #[inline]
    pub(super) fn take_reply(&mut self, entry: &Entry<S>) -> Result<Reply, Fault> {
        let values = match &mut self.outcome {
            BatchOutcome::Values(values) => values,
            BatchOutcome::Error(reply) => return Ok(reply.clone()),
            BatchOutcome::Failed(fault) | BatchOutcome::Broken(fault) => return Err(fault.clone()),
        };
        let Some(value) = values.get_mut(usize::from(entry.place.command)) else {
            return Err(UNEXPECTED);
        };

        match entry.place.joined {
            None => Ok(codec::reply(mem::replace(value, Value::Nil))),
            // The calls of a queue's script each get one element of its reply.
            Some(joined) if entry.request.is_script() => {
                joined_scripts::take_reply(&entry.request, joined, value)
            }
            // Deletes that share a script each get its whole reply.
            Some(_) => Ok(codec::reply(value.clone())),
        }
    }

    /// Swaps the emptied list of requests with `spare`, if it serves the next batch better.
    ///
    /// Callers and the task run on different threads, and it is slow to free memory that another
    /// thread has allocated.
    #[inline]
    pub(super) fn recycle(&mut self, spare: &mut VecDeque<Entry<S>>) {
        debug_assert!(self.entries.is_empty());

        let capacity = self.entries.capacity();
        if capacity >= spare.capacity() && capacity <= MAX_BATCH {
            mem::swap(spare, &mut self.entries);
        }
    }
}

impl BatchOutcome {
    #[inline(never)]
    fn take_query_reply(&mut self, query: Query) -> Option<Box<QueryReply>> {
        match self {
            Self::Values(values) => Some(Box::new(QueryReply::read(query, values))),
            Self::Error(_) | Self::Failed(_) => Some(Box::new(QueryReply::missing(query))),
            Self::Broken(_) => None,
        }
    }

    /// Classifies the result of a call that has written this many commands.
    #[inline]
    fn new(result: CallResult, commands: usize) -> Self {
        let error = match result.values {
            Ok(values) if values.len() == commands => return Self::Values(values),
            // With too few or too many values, replies cannot be matched to commands any more.
            Ok(_) => return Self::Broken(UNEXPECTED),
            Err(error) => error,
        };

        // A call that fails at its first poll (`at_once`) has found the connection broken already,
        // and has written nothing.
        let is_unsent = result.at_once && error.is_connection_dropped();
        let fault = match codec::error_reply(&error) {
            // It is the error of one of the commands. The others may have been executed.
            Ok(_) if commands > 1 => UNEXPECTED,
            Ok(reply) => return Self::Error(reply),
            Err(Fault::Unknown(cause)) if is_unsent => Fault::NotExecuted(cause),
            Err(fault) => fault,
        };

        if codec::breaks_connection(&error) {
            Self::Broken(fault)
        } else {
            Self::Failed(fault)
        }
    }
}
