//! Waits for a release that too few nodes have confirmed, and reports it unless it succeeds.
//!
//! The manager sends the delete again until it is closed: on a new connection, or after a failover
//! to the new primary.
//!
//! With `--at-least`, an early release does not delete the key, but replaces it by one that is
//! *kept* for the rest of that time.

use std::cell::{Cell, OnceCell};
use std::time::Duration;

use redlock_tokio::{Config, Manager};
use tokio::time::{Instant, sleep, timeout};

use crate::output::names;
use crate::output::stderr::Reporter;
use crate::store::{Key, Status, Store};

#[derive(Default)]
pub(super) struct UnconfirmedRelease {
    release: OnceCell<Release>,
    has_succeeded: Cell<bool>,
    expects_late_replies: Cell<bool>,
}

pub(super) struct Release {
    pub(super) resources: Vec<String>,
    pub(super) token: String,
    /// When the lease was acquired.
    pub(super) started: Instant,
    /// For how long after `started` the keys exist without the release.
    pub(super) valid_for: Duration,
    /// The message for the case that the release has failed.
    pub(super) failure: String,
}

/// What a node that has replied stores for a resource.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
    NotReleased,
    /// The key that `--at-least` leaves.
    Kept,
    /// No key, or that of another client.
    Gone,
}

impl UnconfirmedRelease {
    pub(super) fn set(&self, release: Release) {
        let result = self.release.set(release);
        debug_assert!(result.is_ok(), "a run has one lease");
    }

    /// Notes that the server has been too slow for the operation timeout of the lease.
    pub(super) fn expect_late_replies(&self) {
        self.expects_late_replies.set(true);
    }

    /// Waits while the manager repeats a release that is to keep the resource locked for
    /// `--at-least`. Without it the keys expire with their ttl, and another machine runs the job
    /// again. For any other release, it waits only on a slow server.
    pub(super) async fn wait(&self, mut store: Store, manager: &Manager, reporter: &Reporter) {
        let Some(release) = self.release.get() else {
            return;
        };
        let config = manager.config();
        let is_slow = self.expects_late_replies.get();
        if is_slow {
            store.set_timeout(SLOW_READ);
        }

        // No key needs to be kept once `--at-least` is over, or can be once it has expired.
        let at_least = config.hold_at_least().unwrap_or_default();
        let end = at_least.min(release.valid_for);
        let limit = end.saturating_sub(release.started.elapsed());
        if limit.is_zero() {
            if is_slow {
                let _ = timeout(SLOW_READ, self.wait_for_success(&mut store, config)).await;
            }
            return;
        }

        reporter.print_interactive(format!(
            "{}: --at-least is not confirmed yet; retrying for up to {limit:.1?}",
            names::join(&release.resources)
        ));
        let result = timeout(limit, release.wait_until_kept(&mut store, manager, is_slow)).await;

        // `Ok(true)` means that a majority keeps the keys. With `--replicas` that is no success
        // yet: the key at the primary does not show that the replicas have it.
        if result == Ok(true) && config.replicas() == 0 {
            self.has_succeeded.set(true);
        }
    }

    /// Closes the manager, which repeats an unconfirmed release, and then checks its success.
    pub(super) async fn close(&self, mut store: Store, manager: &Manager) {
        manager.close().await;
        self.check(&mut store, manager.config()).await;
    }

    async fn wait_for_success(&self, store: &mut Store, config: &Config) {
        while !self.has_succeeded.get() {
            sleep(CHECK_INTERVAL).await;
            self.check(store, config).await;
        }
    }

    /// Reads the keys, to find out whether the release has succeeded.
    async fn check(&self, store: &mut Store, config: &Config) {
        let Some(release) = self.release.get() else {
            return;
        };
        if self.has_succeeded.get() {
            return;
        }

        let at_least = config.hold_at_least().unwrap_or_default();
        let must_stay_locked = release.started.elapsed() < at_least;
        if must_stay_locked && config.replicas() > 0 {
            // The key at the primary does not show that the replicas have it.
            return;
        }

        for resource in &release.resources {
            let status = store.status(resource).await;
            // A missing key is a success only if `--at-least` does not need it any more.
            let mut done = release.count(&status, KeyState::Kept);
            if !must_stay_locked {
                done += release.count(&status, KeyState::Gone);
            }
            if done < store.majority() {
                return;
            }
        }
        self.has_succeeded.set(true);
    }

    pub(super) fn report(self, reporter: &Reporter) {
        let Some(release) = self.release.into_inner() else {
            return;
        };

        if self.has_succeeded.get() {
            let resources = names::join(&release.resources);
            reporter.print_verbose(|| format!("released {resources} at a further attempt"));
        } else {
            reporter.print(release.failure);
        }
    }
}

impl Release {
    /// Waits until a majority keeps each resource locked. Returns false if too few nodes still can.
    async fn wait_until_kept(&self, store: &mut Store, manager: &Manager, is_slow: bool) -> bool {
        for resource in &self.resources {
            loop {
                // A read through the manager also makes it connect again soon.
                let mut status = store.status_through(manager, resource).await;

                // The timeout of that read is too short for a slow server.
                if is_slow {
                    status = store.status(resource).await;
                }

                if self.count(&status, KeyState::Kept) >= store.majority() {
                    break;
                }

                let possible = status.nodes.len() - self.count(&status, KeyState::Gone);
                if possible < store.majority() {
                    return false;
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
        true
    }

    fn count(&self, status: &Status, state: KeyState) -> usize {
        let keys = status
            .nodes
            .iter()
            .filter_map(|node| node.reply.as_ref().ok());
        keys.filter(|key| self.state_of(key.as_ref()) == state)
            .count()
    }

    fn state_of(&self, key: Option<&Key>) -> KeyState {
        match key.and_then(|key| key.value.token()) {
            Some(found) if found == self.token => KeyState::NotReleased,
            // The token that `--at-least` leaves begins as that of the lease does.
            Some(found) if found.get(..SAME_DIGITS) == self.token.get(..SAME_DIGITS) => {
                KeyState::Kept
            }
            _ => KeyState::Gone,
        }
    }
}

/// The time between two reads while the release is repeated.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The time for a read from a slow server, with its dial and login.
const SLOW_READ: Duration = Duration::from_secs(5);

/// The first digits of a token name its manager.
const SAME_DIGITS: usize = 16;
