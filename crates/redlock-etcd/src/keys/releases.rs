//! Sends releases, and repeats those that have no reply by their deadline.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Cause, CauseKind, DelayedRelease, Fault, Instant, Runtime as _, Token};
use redlock_tokio::Tokio;
use tokio::sync::Semaphore;

use super::steps::Keys;
use crate::cluster::{CallError, Tries};

/// The end of a lease.
pub(crate) struct Release {
    pub(crate) key: Arc<str>,
    pub(crate) token: Token,
    /// `None` to delete the key.
    pub(crate) delayed: Option<DelayedRelease>,
}

/// The releases of one transport.
pub(crate) struct Releases {
    runtime: Tokio,
    keys: Arc<Keys>,
    waiting: Arc<Semaphore>,
    sending: Semaphore,
}

impl Releases {
    pub(crate) fn new(runtime: Tokio, keys: Arc<Keys>) -> Self {
        Self {
            runtime,
            keys,
            waiting: Arc::new(Semaphore::new(MOST_WAITING)),
            sending: Semaphore::new(MOST_SENDING),
        }
    }

    /// Returns whether the key had the token. Without a reply by `end`, fails and goes on in the background.
    pub(crate) async fn send(self: Arc<Self>, release: Release, end: Instant) -> Result<bool, Fault> {
        let mut tries = Tries::default();
        let error = match self.execute(&release, &mut tries, end).await {
            // Another try may have deleted the key.
            Ok(false) if tries.may_be_executed() => CallError::last(Cause::new(CauseKind::Disconnected)),
            Ok(released) => return Ok(released),
            Err(error) => error,
        };
        if !error.is_final
            && let Ok(place) = Arc::clone(&self.waiting).try_acquire_owned()
        {
            // This fails only if the runtime stops.
            let _ = self.runtime.clone().spawn(async move {
                self.repeat(&release, tries).await;
                drop(place);
            });
            return Err(Fault::Unknown(error.cause));
        }
        Err(tries.into_fault(error.cause))
    }

    async fn repeat(&self, release: &Release, mut tries: Tries) {
        let after = |time| self.runtime.now().saturating_add(time);
        let last = after(REPEAT_FOR);
        let _turn = self.sending.acquire().await;
        while self.runtime.now() < last {
            let end = after(ROUND);
            match self.execute(release, &mut tries, end).await {
                Err(error) if !error.is_final => self.runtime.sleep_until(end).await,
                _ => return,
            }
        }
    }

    async fn execute(&self, release: &Release, tries: &mut Tries, end: Instant) -> Result<bool, CallError> {
        let (key, value) = (release.key.as_bytes(), release.token.to_hex());
        match release.delayed {
            Some(delayed) => self.keys.release_later(key, value.as_bytes(), delayed, tries, end).await,
            None => self.keys.delete(key, value.as_bytes(), tries, end).await,
        }
    }
}

/// How long a release is repeated. A delete does not know the ttl of its key.
const REPEAT_FOR: Duration = Duration::from_secs(300);

/// The time for one repetition. A transport that was closed is noticed after this time at the latest.
const ROUND: Duration = Duration::from_secs(5);

/// How many releases are kept for repetition, and how many of them are sent at a time.
const MOST_WAITING: usize = 4_096;
const MOST_SENDING: usize = 16;
