//! The unanswered requests of a connection, and what becomes of them when it is retired, stale or closed.

use std::collections::BTreeSet;

use redlock_core::{Cause, CauseKind, Fault, Instant, Token};

use super::entry::{Answer, Entry};
use super::{Mode, Pipeline};
use crate::request::{Request, RequestId, Role};

/// Whether a connection still leads to its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    Alive,
    /// It was idle, and has not replied since.
    Untested,
    /// A connection that was opened later has replied first.
    Stale,
}

impl<S> Pipeline<S> {
    pub(crate) fn len(&self) -> usize {
        self.in_flight_count + self.unwritten.len()
    }

    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry<S>> {
        self.in_flight
            .iter()
            .flat_map(|batch| &batch.entries)
            .chain(&self.unwritten)
    }

    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry<S>> {
        self.in_flight
            .iter_mut()
            .flat_map(|batch| &mut batch.entries)
            .chain(&mut self.unwritten)
    }

    /// Whether neither a caller nor the node waits for a reply.
    pub(crate) fn is_idle(&self) -> bool {
        !self.entries().rev().any(Entry::is_wanted) && !self.awaits_release()
    }

    /// Stops taking new requests.
    pub(crate) fn retire(&mut self) {
        self.mode = Mode::Retired;
        let wanted = self.entries().filter(|entry| entry.is_wanted());
        self.acquiring = wanted
            .filter_map(|entry| entry.request.token_of(Role::Acquire))
            .collect();
    }

    /// Takes new requests again.
    pub(crate) fn revive(&mut self) {
        self.mode = Mode::Batches;
        self.acquiring.clear();
    }

    /// Whether a reply is missing, also one that no caller waits for.
    pub(crate) fn expects_reply(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns the tokens of the unanswered acquires of a retired connection.
    pub(crate) const fn acquiring(&self) -> &BTreeSet<Token> {
        &self.acquiring
    }

    /// Takes the sink out of a request that its caller does not wait for any more.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        let batches = self
            .in_flight
            .iter_mut()
            .filter(|batch| Some(id) <= batch.last_id);
        let mut entries = batches
            .flat_map(|batch| &mut batch.entries)
            .chain(&mut self.unwritten);
        let entry = entries.find(|entry| entry.id == id && entry.sink.is_some())?;
        let (sink, acquired) = (entry.sink.take(), entry.request.token_of(Role::Acquire));
        self.forget(id, acquired);
        sink
    }

    /// Forgets a batch whose call was dropped, and returns its requests.
    pub(crate) fn abort(&mut self, number: u64, cause: &Cause) -> Vec<Answer<S>> {
        let at = self
            .in_flight
            .binary_search_by_key(&number, |batch| batch.number)
            .ok();
        let entries = at
            .and_then(|at| self.in_flight.remove(at))
            .map(|batch| batch.entries)
            .unwrap_or_default();
        self.in_flight_count -= entries.len();
        entries.iter().for_each(|entry| self.forget(entry.id, None));
        entries
            .into_iter()
            .map(|entry| entry.answer(Err(Fault::Unknown(cause.clone()))))
            .collect()
    }

    /// Fails all requests. Those that were written may have been executed.
    pub(crate) fn close(self, cause: &Cause) -> impl Iterator<Item = Answer<S>> {
        let written = self.in_flight.into_iter().flat_map(|batch| batch.entries);
        let written = written.map(|entry| entry.answer(Err(Fault::Unknown(cause.clone()))));
        written.chain(
            self.unwritten
                .into_iter()
                .map(|entry| entry.answer(Err(Fault::NotExecuted(cause.clone())))),
        )
    }

    /// Fails the acquires of an untested connection. They may still arrive, so the connection stays open for their
    /// releases, for each up to the time that `keep_until` returns.
    pub(crate) fn mark_stale(
        &mut self,
        keep_until: impl Fn(&Request) -> Instant,
    ) -> Vec<Answer<S>> {
        self.liveness = Liveness::Stale;
        let acquires = self
            .entries_mut()
            .filter(|entry| entry.request.role == Role::Acquire);
        let fail = |entry: &mut Entry<S>| {
            let caller = Entry::new(entry.id, entry.request.clone(), Some(entry.sink.take()?));
            entry.timeout = Some(keep_until(&entry.request));
            Some(caller.answer(Err(Fault::Unknown(Cause::new(CauseKind::Stale)))))
        };
        acquires.filter_map(fail).collect()
    }

    /// Whether the connection is kept for the release of an acquire that [`mark_stale`](Self::mark_stale) has failed.
    fn awaits_release(&self) -> bool {
        self.liveness == Liveness::Stale
            && self
                .entries()
                .any(|entry| entry.request.role == Role::Acquire && entry.timeout.is_some())
    }
}
