//! What `Locks` and `AnyLock` need of each of their locks.

use std::sync::Arc;

use std::time::Duration;

use redlock_core::{ConfigBuilder, Error, Instant};

use super::Lock;
use super::acquire::Acquirer;
use crate::api::lease::Lease;
use crate::lease::LoggedCauses;
use crate::runtime::Runtime;
use crate::wait::{AcquireMode, Precedence};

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
        self.acquirer
            .acquire(self.spec.clone()?, mode, limit, Some(begun), Some(logged))
            .await
    }

    /// Counts the time of a call that has acquired parts, and ends with this error or with none.
    pub(crate) fn count_wait(&self, begun: Instant, error: Option<&Error>) {
        if matches!(error, None | Some(Error::NotAcquired(_))) {
            let waited = self.runtime().now().saturating_since(begun);
            self.acquirer.context().counters.times.waited.record(waited);
        }
    }

    /// Counts the error that a call returns which has tried parts.
    pub(crate) fn count_error(&self, error: &Error) {
        let is_whole_call = false;
        self.acquirer
            .context()
            .counters
            .count_failed_call(error, is_whole_call);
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
        if self.acquirer.support().always_fences() {
            return None;
        }

        self.fencing.as_deref()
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
        self.defaults.nodes()
    }

    pub(crate) fn is_on_cluster(&self) -> bool {
        self.acquirer.support().is_cluster()
    }

    pub(crate) fn runtime(&self) -> &R {
        self.acquirer.runtime()
    }
}
