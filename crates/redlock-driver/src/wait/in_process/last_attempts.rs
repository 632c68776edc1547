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
/// Thousands of callers may time out together, and their commands would fill the connections. So beyond [`MAX_ASKING`], one
/// caller asks for all that want the same, and they fail with its error.
#[derive(Debug, Default)]
pub(super) struct LastAttempts(Arc<Mutex<Asking>>);

#[derive(Debug, Default)]
struct Asking {
    asking: usize,
    shared: HashMap<Wanted, Shared<oneshot::Receiver<NotAcquired>>, RandomState>,
}

/// The lease, and whether the caller has a time limit: all that its error depends on.
type Wanted = (LeaseSpec, bool);

/// Allows a caller to ask without a permit. The lease keeps it, so that other callers get the result even if the future of
/// this caller is not polled.
pub(crate) struct LastAttempt {
    state: Arc<Mutex<Asking>>,
    shared: Option<(Wanted, oneshot::Sender<NotAcquired>)>,
    /// Goes to the other callers when this is dropped. Without one, the next of them asks.
    pub(crate) failure: Option<NotAcquired>,
}

impl LastAttempts {
    /// Lets the caller ask, or returns the failure of a caller that has asked in its place.
    pub(super) async fn enter(&self, wanted: Wanted) -> Result<LastAttempt, NotAcquired> {
        loop {
            let failure = {
                let mut state = lock(&self.0);
                let Some(failure) = state.shared.get(&wanted) else {
                    state.asking += 1;
                    let shared = (state.asking > MAX_ASKING).then(|| {
                        let (sender, receiver) = oneshot::channel();
                        state.shared.insert(wanted.clone(), receiver.shared());
                        (wanted, sender)
                    });
                    return Ok(LastAttempt {
                        state: Arc::clone(&self.0),
                        shared,
                        failure: None,
                    });
                };
                failure.clone()
            };
            if let Ok(failure) = failure.await {
                return Err(failure);
            }
        }
    }
}

impl Drop for LastAttempt {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        state.asking -= 1;
        let Some((wanted, sender)) = self.shared.take() else {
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

/// The most callers that make a last attempt of their own at a time. Further callers of the same lock share one attempt, and
/// its failure.
const MAX_ASKING: usize = 64;
