//! Decides whether `release --wait` asks the nodes again.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::output::stderr::note;
use crate::store::{NodeReply, Store, count_replies};

pub(crate) struct Retry {
    started: Instant,
    limit: Duration,
    delay: Duration,
    has_reported: bool,
}

impl Retry {
    /// Starts the time of `--wait`.
    pub(crate) fn new(limit: Duration, delay: Duration) -> Self {
        Self {
            started: Instant::now(),
            limit,
            delay: delay.max(MIN_DELAY),
            has_reported: false,
        }
    }

    /// Pauses and returns true if too few nodes have replied, and there is time for another
    /// attempt.
    pub(super) async fn pause<T>(
        &mut self,
        store: &Store,
        resource: &str,
        replies: &[NodeReply<T>],
    ) -> bool {
        let left = self.limit.saturating_sub(self.started.elapsed());
        let has_majority = count_replies(replies) >= store.majority();
        if has_majority || left.is_zero() {
            return false;
        }

        // A missing permission does not come by waiting.
        let possible = replies.iter().filter(|node| !is_denied(node)).count();
        if possible < store.majority() {
            return false;
        }

        if !self.has_reported {
            self.has_reported = true;
            let failure = store.failure(&format!("waiting to release {resource}"), replies);
            note(&failure.message);
        }

        sleep(self.delay.min(left)).await;
        true
    }
}

pub(super) fn is_denied<T>(node: &NodeReply<T>) -> bool {
    node.reply
        .as_ref()
        .is_err_and(|cause| cause.code() == Some("NOPERM"))
}

/// The same as for `retry_delay` of the library.
const MIN_DELAY: Duration = Duration::from_millis(1);
