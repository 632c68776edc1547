//! Reports a release that too few nodes have confirmed, unless it has succeeded since.
//!
//! The manager sends the delete again until it is closed: on a new connection, or after a failover to the new primary.

use std::cell::Cell;

use redlock_tokio::Config;
use tokio::time::Instant;

use crate::output::names;
use crate::output::stderr::Reporter;
use crate::store::{Key, Store};

#[derive(Default)]
pub(super) struct UnconfirmedRelease {
    release: Cell<Option<Release>>,
    has_succeeded: Cell<bool>,
}

#[derive(Clone)]
pub(super) struct Release {
    pub(super) resources: Vec<String>,
    pub(super) token: String,
    /// When the lease was acquired.
    pub(super) started: Instant,
    /// The message for the case that the release has failed.
    pub(super) failure: String,
}

impl UnconfirmedRelease {
    pub(super) fn set(&self, release: Release) {
        self.release.set(Some(release));
    }

    /// Reads the keys, to find out whether the release has succeeded. Call it when the manager is closed.
    pub(super) async fn check(&self, mut store: Store, config: &Config) {
        let Some(release) = self.release.take() else {
            return;
        };
        // This future may be dropped, and then the failure is reported.
        self.set(release.clone());
        let Release {
            resources,
            token,
            started,
            ..
        } = release;
        let must_stay_locked = config
            .hold_at_least()
            .is_some_and(|span| started.elapsed() < span);
        if must_stay_locked && config.replicas() > 0 {
            // The key at the primary does not show that the replicas have it.
            return;
        }
        let is_done = |key: &Option<Key>| match key.as_ref().and_then(|key| key.value.token()) {
            Some(found) if found == token => false,
            // The token that `--at-least` leaves begins as that of the lease does.
            found => {
                !must_stay_locked
                    || found
                        .is_some_and(|found| found.get(..SAME_DIGITS) == token.get(..SAME_DIGITS))
            }
        };
        for resource in resources {
            let status = store.status(&resource).await;
            if status
                .nodes
                .iter()
                .filter(|node| node.reply.as_ref().is_ok_and(is_done))
                .count()
                < store.majority()
            {
                return;
            }
        }
        self.has_succeeded.set(true);
    }

    pub(super) fn report(self, reporter: &Reporter) {
        match self.release.into_inner() {
            Some(release) if self.has_succeeded.get() => {
                reporter.print_verbose(|| {
                    format!(
                        "released {} at a further attempt",
                        names::join(&release.resources)
                    )
                });
            }
            Some(release) => reporter.print(release.failure),
            None => {}
        }
    }
}

/// The first digits of a token name its manager.
const SAME_DIGITS: usize = 16;
