//! Limits how many callers ask the nodes when their wait for a permit has timed out.

#![expect(clippy::disallowed_types, reason = "nothing iterates over the map")]

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use foldhash::fast::RandomState;
use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use redlock_core::{LeaseSpec, NotAcquired};

use crate::runtime::lock;

/// Counts the callers that ask without a permit.
///
/// Thousands of callers may time out together, and their commands would fill the connections. So
/// beyond [`MAX_ASKING`], one caller asks for all that want the same, and they fail with its error.
#[derive(Debug, Default)]
pub(super) struct LastAttempts(Arc<Mutex<Asking>>);

#[derive(Debug, Default)]
struct Asking {
    /// The number of [`LastAttempt`]s that exist.
    count: usize,
    shared: HashMap<Wanted, Shared<oneshot::Receiver<NotAcquired>>, RandomState>,
}

/// All that the error of a caller depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Wanted {
    pub(super) spec: LeaseSpec,
    pub(super) has_time_limit: bool,
}

/// Allows a caller to ask without a permit. The lease keeps it, so that other callers get the
/// result even if the future of this caller is not polled.
pub(crate) struct LastAttempt {
    state: Arc<Mutex<Asking>>,
    /// Set if the caller asks for others too.
    shared: Option<SharedAttempt>,
    failure: Option<NotAcquired>,
}

struct SharedAttempt {
    wanted: Wanted,
    sender: oneshot::Sender<NotAcquired>,
}

impl LastAttempts {
    /// Lets the caller ask, or returns the failure of a caller that has asked in its place.
    pub(super) async fn enter(&self, wanted: Wanted) -> Result<LastAttempt, NotAcquired> {
        loop {
            let other_attempt = {
                let mut state = lock(&self.0);
                match state.shared.get(&wanted) {
                    Some(receiver) => receiver.clone(),
                    None => return Ok(self.begin(&mut state, wanted)),
                }
            };

            // If the other caller has got the lease or was cancelled, there is no failure to share.
            if let Ok(failure) = other_attempt.await {
                return Err(failure);
            }
        }
    }

    /// Counts a new attempt. If there are too many, later callers share it.
    fn begin(&self, state: &mut Asking, wanted: Wanted) -> LastAttempt {
        state.count += 1;

        let shared = if state.count > MAX_ASKING {
            let (sender, receiver) = oneshot::channel();
            state.shared.insert(wanted.clone(), receiver.shared());
            Some(SharedAttempt { wanted, sender })
        } else {
            None
        };

        LastAttempt {
            state: Arc::clone(&self.0),
            shared,
            failure: None,
        }
    }
}

impl LastAttempt {
    /// Sets the failure that the other callers get when this is dropped. Without one, the next of
    /// them asks.
    pub(crate) fn set_failure(&mut self, failure: NotAcquired) {
        self.failure = Some(failure);
    }
}

impl Drop for LastAttempt {
    /// Ends the attempt, and wakes the callers that share it.
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        state.count -= 1;
        let Some(SharedAttempt { wanted, sender }) = self.shared.take() else {
            return;
        };
        let _receiver = state.shared.remove(&wanted);
        drop(state);

        if let Some(failure) = self.failure.take() {
            // This function still holds a receiver, so sending cannot fail.
            let _ = sender.send(failure);
        }
    }
}

/// The most callers that make a last attempt of their own at a time. Further callers of the same
/// lock share one attempt, and its failure.
const MAX_ASKING: usize = 64;
