//! Sends releases, and repeats those that have no reply by their deadline.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redlock_core::{HolderInfo, StoredValue};
use redlock_driver::{Cause, CauseKind, DelayedRelease, Fault, Instant, Runtime as _, Token};
use redlock_tokio::Tokio;
use tokio::sync::{Semaphore, watch};

use super::steps::{Keys, Released};
use crate::cluster::{CallError, Tries};

/// The end of a lease.
pub(crate) struct Release {
    pub(crate) resources: Arc<[Arc<str>]>,
    pub(crate) token: Token,
    pub(crate) holder: Option<Arc<HolderInfo>>,
    /// `None` to delete the keys.
    pub(crate) delayed: Option<DelayedRelease>,
}

/// The releases of one transport.
pub(crate) struct Releases {
    runtime: Tokio,
    keys: Arc<Keys>,
    waiting: Arc<Semaphore>,
    sending: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The tokens of the last acquires that were refused. A lease sends a delete after those too.
    refused: VecDeque<Token>,
    /// For each key, a channel with one receiver for each release that is under way.
    under_way: BTreeMap<Arc<str>, watch::Sender<()>>,
}

impl Releases {
    pub(crate) fn new(runtime: Tokio, keys: Arc<Keys>) -> Self {
        Self {
            runtime,
            keys,
            waiting: Arc::new(Semaphore::new(MOST_WAITING)),
            sending: Semaphore::new(MOST_SENDING),
            state: Mutex::default(),
        }
    }

    /// Notes that an acquire has stored nothing, so that its delete reads first, and needs no write.
    pub(crate) fn on_refused(&self, token: Token) {
        let refused = &mut self.lock().refused;
        refused.truncate(MOST_REFUSED - 1);
        refused.push_front(token);
    }

    /// Resolves when the releases of these keys that are under way have ended.
    pub(crate) async fn finished(&self, keys: &[Arc<str>]) {
        for key in keys {
            let under_way = self.lock().under_way.get(key).cloned();
            if let Some(under_way) = under_way {
                under_way.closed().await;
            }
        }
    }

    /// Returns whether all keys had the token. Without a reply by `end`, fails and goes on in the background.
    pub(crate) fn send(
        self: Arc<Self>,
        release: Release,
        end: Instant,
    ) -> impl Future<Output = Result<bool, Fault>> {
        // Not in the task, because tasks may start in any order.
        let mut state = self.lock();
        let at = state
            .refused
            .iter()
            .position(|token| *token == release.token);
        let was_refused = at.and_then(|at| state.refused.remove(at)).is_some();
        let keys = Arc::clone(&release.resources);
        let begin = |key| state.under_way.entry(key).or_default().subscribe();
        let under_way: Option<Vec<_>> =
            (!was_refused).then(|| keys.iter().cloned().map(begin).collect());
        drop(state);
        async move {
            if was_refused
                && let Ok(found) = self.keys.read_all(&keys, end).await
                && !found
                    .iter()
                    .any(|found| found.value.starts_with(release.token.to_hex().as_bytes()))
            {
                return Ok(false);
            }
            let released = Arc::clone(&self).write(release, end).await;
            drop(under_way);
            let mut state = self.lock();
            for key in &*keys {
                if state
                    .under_way
                    .get(key)
                    .is_some_and(watch::Sender::is_closed)
                {
                    state.under_way.remove(key);
                }
            }
            released
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write(self: Arc<Self>, release: Release, end: Instant) -> Result<bool, Fault> {
        let mut tries = Tries::default();
        let error = match self.execute(&release, &mut tries, end).await {
            // Another try may have deleted the keys.
            Ok(Released::Nothing) if tries.may_be_executed() => {
                CallError::last(Cause::new(CauseKind::Disconnected))
            }
            Ok(released) => return Ok(released == Released::All),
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

    async fn execute(
        &self,
        release: &Release,
        tries: &mut Tries,
        end: Instant,
    ) -> Result<Released, CallError> {
        let (keys, holder) = (&release.resources, release.holder.as_deref());
        let value = StoredValue::held(release.token, holder);
        match release.delayed {
            Some(delayed) => {
                let replacement = StoredValue::released(delayed.replacement, holder);
                self.keys
                    .release_later(
                        keys,
                        value.as_bytes(),
                        (delayed, replacement.as_bytes()),
                        tries,
                        end,
                    )
                    .await
            }
            None => self.keys.delete(keys, value.as_bytes(), tries, end).await,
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

/// How many refused acquires are remembered until their deletes come. The deletes of others cost a write.
const MOST_REFUSED: usize = 1_024;
