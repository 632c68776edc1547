//! Keeps the batches of a connection that are written and have no replies yet.

use std::collections::VecDeque;

use redlock_core::{Instant, Token};

use super::entry::Entry;
use super::query::{Query, Topics, Wait};
use crate::request::RequestId;

/// The batches in flight, in the order of their numbers, which is that of their writes.
pub(super) struct InFlightBatches<S> {
    batches: VecDeque<SentBatch<S>>,
    /// The number of requests in all batches.
    requests: usize,
    /// The number of batches with a query.
    queries: usize,
}

pub(super) struct SentBatch<S> {
    pub(super) number: u64,
    pub(super) written_at: Instant,
    /// How many commands were written. Each has one reply.
    pub(super) commands: usize,
    /// A read of the restart guard's mark follows its requests.
    pub(super) reads_mark: bool,
    /// In a box, because most batches have none and are moved several times.
    pub(super) query: Option<Box<BatchQuery>>,
    /// The highest id of its requests.
    pub(super) last_id: Option<RequestId>,
    pub(super) entries: VecDeque<Entry<S>>,
}

/// The query at the end of a batch, which is planned or written.
#[derive(Default)]
pub(super) struct BatchQuery {
    pub(super) commands: Query,
    /// Its `WAIT` for a missing sentinel, if it is a confirmation query too.
    pub(super) confirmation: Option<Wait>,
    /// No further request is written before its reply.
    pub(super) holds_requests: bool,
}

impl<S> InFlightBatches<S> {
    pub(super) const fn new() -> Self {
        Self {
            batches: VecDeque::new(),
            requests: 0,
            queries: 0,
        }
    }

    #[inline]
    pub(super) fn push(&mut self, batch: SentBatch<S>) {
        self.requests += batch.entries.len();
        self.queries += usize::from(batch.query.is_some());
        self.batches.push_back(batch);
    }

    #[inline]
    pub(super) fn remove(&mut self, number: u64) -> Option<SentBatch<S>> {
        let index = self
            .batches
            .binary_search_by_key(&number, |batch| batch.number)
            .ok()?;
        let batch = self.batches.remove(index)?;
        self.requests -= batch.entries.len();
        self.queries -= usize::from(batch.query.is_some());
        Some(batch)
    }

    /// Notes that the release of a token in the batch with this number has its reply. The requests
    /// for that token in earlier batches get no further try.
    #[inline]
    pub(super) fn on_released(&mut self, token: Token, number: u64) {
        let earlier = self.batches.iter_mut().take_while(|it| it.number < number);
        for batch in earlier {
            for entry in &mut batch.entries {
                entry.is_behind_release |= entry.request.token == Some(token);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    #[inline]
    pub(super) fn oldest_written_at(&self) -> Option<Instant> {
        Some(self.batches.front()?.written_at)
    }

    pub(super) fn count_batches(&self) -> usize {
        self.batches.len()
    }

    pub(super) const fn count_requests(&self) -> usize {
        self.requests
    }

    /// Returns whether any query has no reply.
    #[inline]
    pub(super) const fn has_query(&self) -> bool {
        self.queries > 0
    }

    /// Returns whether a `WAIT` has no reply.
    #[inline]
    pub(super) fn has_wait(&self) -> bool {
        self.has_query() && self.queries().any(|query| query.commands.blocks())
    }

    /// Returns whether a question for the list of replicas has no reply.
    pub(super) fn lists_replicas(&self) -> bool {
        self.queries()
            .any(|query| query.commands.asks(Topics::REPLICAS))
    }

    pub(super) fn holds_requests(&self) -> bool {
        self.queries().any(|query| query.holds_requests)
    }

    /// Returns when the confirmation query was written that has no reply.
    pub(super) fn confirming_since(&self) -> Option<Instant> {
        let is_confirmation = |query: &BatchQuery| query.confirmation.is_some();
        let mut batches = self.batches.iter();
        let batch = batches.find(|batch| batch.query.as_deref().is_some_and(is_confirmation))?;
        Some(batch.written_at)
    }

    fn queries(&self) -> impl Iterator<Item = &BatchQuery> {
        self.batches
            .iter()
            .filter_map(|batch| batch.query.as_deref())
    }

    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry<S>> {
        self.batches.iter().flat_map(|batch| &batch.entries)
    }

    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry<S>> {
        self.batches.iter_mut().flat_map(|batch| &mut batch.entries)
    }

    /// Returns the requests of the batches that may have this id. Thousands of requests may be
    /// cancelled at once, so each skips the batches before its own.
    pub(super) fn entries_from(&mut self, id: RequestId) -> impl Iterator<Item = &mut Entry<S>> {
        self.batches
            .iter_mut()
            .filter(move |batch| batch.last_id.is_some_and(|last_id| id <= last_id))
            .flat_map(|batch| &mut batch.entries)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry<S>> {
        self.batches.into_iter().flat_map(|batch| batch.entries)
    }
}
