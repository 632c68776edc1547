//! What `Locks` and `AnyLock` need of each of their locks.

use std::sync::Arc;

use std::time::Duration;

use redlock_core::{ConfigBuilder, CounterSharing, Error, Instant};

use super::Lock;
use super::acquire::{Acquirer, Call};
use crate::api::lease::Lease;
use crate::lease::LoggedCauses;
use crate::runtime::Runtime;
use crate::wait::{AcquireMode, PauseLog, Precedence};

impl<R: Runtime> Lock<R> {
    /// Acquires a lease that the caller does not get yet, so that `hold_at_least` does not apply to
    /// it. `limit` is that of its call, which began at `begun`. `logged` has the causes that the call has logged.
    pub(crate) async fn acquire_part(
        &self,
        mode: AcquireMode,
        limit: Option<Duration>,
        begun: Instant,
        logged: &LoggedCauses,
    ) -> Result<Lease<R>, Error> {
        let call = Call {
            limit,
            part_of: Some(begun),
            logged: Some(logged),
            has_asked: None,
        };
        self.acquire_in(mode, call).await
    }

    /// Returns the log of the pauses at the servers of this lock's manager.
    pub(crate) fn pauses(&self) -> &PauseLog {
        &self.acquirer.context().pauses
    }

    /// Awaits a call that tries these locks as parts, and counts its time and its error at the manager
    /// of the first. `error_of` finds the error of a lock in that of the call.
    pub(crate) async fn counted<T, E>(
        locks: &[Self],
        error_of: fn(&mut E) -> &mut Error,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let begun = locks.first().map(|first| (first, first.runtime().now()));
        let mut acquired = call.await;

        if let Some((first, begun)) = begun {
            let error = acquired.as_mut().err().map(error_of);
            first.count_call(begun, error.as_deref());
        }
        acquired
    }

    fn count_call(&self, begun: Instant, error: Option<&Error>) {
        let counters = &self.acquirer.context().counters;

        if matches!(error, None | Some(Error::NotAcquired(_))) {
            let waited = self.runtime().now().saturating_since(begun);
            counters.times.waited.record(waited);
        }
        if let Some(error) = error {
            let is_whole_call = false;
            counters.count_failed_call(error, is_whole_call);
        }
    }

    /// Notes that an attempt without a wait follows the manager's last lease on this resource,
    /// unless other callers should go first.
    pub(crate) fn try_continue_series(&self, now: Instant) -> Precedence {
        match &self.spec {
            Ok(spec) => self.acquirer.try_continue_series(spec, now),
            // The settings are invalid, which the attempt reports.
            Err(_) => Precedence::Ours,
        }
    }

    pub(crate) fn acquirer(&self) -> &Acquirer<R> {
        &self.acquirer
    }

    /// The key of the fencing counter. A node that always fences stores none.
    pub(crate) fn counter(&self) -> Option<&str> {
        if self.acquirer.always_fences() {
            return None;
        }

        self.fencing.as_deref()
    }

    /// Notes that a lock on another resource has the same fencing counter.
    pub(crate) fn infer_shared_counter(mut self) -> Self {
        if self.counter_sharing != CounterSharing::None {
            return self;
        }

        self.counter_sharing = CounterSharing::Inferred;
        self.rebuild_spec()
    }

    /// Sorts locks alike in all clients, if they use the same names.
    pub(crate) fn sort_key(&self) -> (&str, &[Arc<str>]) {
        (&self.resource, self.nodes())
    }

    pub(crate) fn settings(&self) -> &ConfigBuilder {
        &self.builder
    }

    /// The names of the nodes.
    pub(crate) fn nodes(&self) -> &[Arc<str>] {
        self.acquirer.defaults().nodes()
    }

    pub(crate) fn runtime(&self) -> &R {
        self.acquirer.runtime()
    }
}
