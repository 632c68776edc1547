//! Decides which items of one `add_many` are sent next, and collects their results. No I/O.

#![expect(clippy::disallowed_types, reason = "the map is never iterated")]

use std::collections::HashMap;

use redlock_driver::{Fault, ScriptCall};

use super::result::{Added, check_item};
use crate::error::Error;
use crate::item::{MAX_ID, MAX_PAYLOAD};

/// The state of one call of `add_many`.
///
/// Each id is sent once. The server cannot tell that an id is repeated, because a worker may
/// complete the first item between two batches.
pub(super) struct BulkAdd<'a> {
    /// One for each item of the caller.
    inputs: Vec<Input>,
    /// The first valid item with each id.
    distinct: Vec<(&'a str, &'a [u8])>,
    /// The index of each id in `distinct`.
    indexes: HashMap<&'a str, usize>,
    /// The results of the first items of `distinct`. The others are not sent yet.
    results: Vec<Result<Added, Error>>,
    /// Once a batch has failed: the error of all later items.
    failure: Option<Error>,
    /// How many items the next batch has at most.
    max_items: usize,
}

/// An item of the caller. A valid one has its index in [`BulkAdd::distinct`].
enum Input {
    Invalid(Box<Error>),
    First(usize),
    Repeated(usize),
}

impl<'a> BulkAdd<'a> {
    pub(super) fn with_capacity(items: usize) -> Self {
        Self {
            inputs: Vec::with_capacity(items),
            distinct: Vec::with_capacity(items),
            indexes: HashMap::with_capacity(items),
            results: Vec::with_capacity(items),
            failure: None,
            max_items: ScriptCall::MOST_ITEMS,
        }
    }

    /// Takes the next item of the caller.
    pub(super) fn push(&mut self, id: &'a str, payload: &'a [u8]) {
        if let Err(error) = check_item(id, payload) {
            self.inputs.push(Input::Invalid(Box::new(error)));
            return;
        }

        let next_index = self.distinct.len();
        let index = *self.indexes.entry(id).or_insert(next_index);
        if index != next_index {
            self.inputs.push(Input::Repeated(index));
            return;
        }

        self.inputs.push(Input::First(index));
        self.distinct.push((id, payload));
        // After a failed batch nothing more is sent, so the item has its result at once.
        if let Some(error) = &self.failure {
            self.results.push(Err(error.clone()));
        }
    }

    /// Returns how many items wait to be sent.
    pub(super) const fn unsent(&self) -> usize {
        self.distinct.len() - self.results.len()
    }

    /// Copies the first items that wait, as many as one script takes.
    pub(super) fn next_batch(&self) -> Vec<[Vec<u8>; 2]> {
        // The largest item fits, so a batch is never empty while items wait.
        const { assert!(MAX_ID + MAX_PAYLOAD <= ScriptCall::MOST_BYTES) };

        let unsent = &self.distinct[self.results.len()..];
        let mut batch = Vec::new();
        let mut bytes = 0;
        for &(id, payload) in unsent.iter().take(self.max_items) {
            bytes += id.len() + payload.len();
            if bytes > ScriptCall::MOST_BYTES {
                break;
            }
            batch.push([id.into(), payload.into()]);
        }

        batch
    }

    /// Takes the reply to a batch: a digit for each item that was sent.
    pub(super) fn on_reply(&mut self, digits: &[u8]) {
        let results = digits.iter().map(|digit| Ok(Added::from_digit(*digit)));
        self.results.extend(results);

        // On a narrow link only the first items of a batch are sent. The others are copied again
        // for the next one, so a batch is not much larger than what was sent of the last.
        self.max_items = ScriptCall::MOST_ITEMS.min(4 * digits.len() + 16);
    }

    /// Fails the `sent` first items of a batch. No further item is sent.
    pub(super) fn on_error(&mut self, sent: usize, error: Error) {
        let not_sent = match error.clone() {
            Error::Server(Fault::Unknown(cause)) => Error::Server(Fault::NotExecuted(cause)),
            error => error,
        };

        self.results.resize(self.results.len() + sent, Err(error));
        self.results
            .resize(self.distinct.len(), Err(not_sent.clone()));
        self.failure = Some(not_sent);
    }

    /// Returns a result for each item of the caller. No item may wait to be sent.
    pub(super) fn finish(self) -> Vec<Result<Added, Error>> {
        debug_assert_eq!(self.unsent(), 0);

        let result_of = |input| match input {
            Input::Invalid(error) => Err(*error),
            Input::First(index) => self.results[index].clone(),
            Input::Repeated(index) => self.results[index].clone().map(|_| Added::Known),
        };
        self.inputs.into_iter().map(result_of).collect()
    }
}
