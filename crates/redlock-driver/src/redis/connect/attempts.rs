//! Gives connecting a longer limit, without waiting that long for an attempt that hangs, and describes failed attempts.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use redlock_core::{Cause, CauseKind, Instant};

use super::server::{CONNECT_TIMEOUT, no_connection};
use crate::runtime::{Runtime, timeout};

/// Connects within `limit`. `attempt` gets the time at which it is dropped.
///
/// The first attempt may take all the time. After each [`CONNECT_TIMEOUT`], a short one begins beside it: the first may
/// have gone to a server that is frozen, and was replaced since.
pub(crate) async fn within<T, F: Future<Output = Result<T, Cause>>>(
    runtime: &impl Runtime,
    limit: Duration,
    attempt: impl Fn(Instant) -> F,
) -> Result<T, Cause> {
    let deadline = runtime.now().saturating_add(limit);
    let next = || runtime.now().saturating_add(CONNECT_TIMEOUT).min(deadline);
    let short_attempts = async {
        let mut end = next();
        loop {
            timeout::sleep_until(runtime, end).await;
            if end == deadline {
                return Err(no_connection());
            }
            end = next();
            if let Some(Ok(connection)) = timeout::timeout_at(runtime, end, attempt(end)).await {
                return Ok(connection);
            }
        }
    };
    select(pin!(attempt(deadline)), pin!(short_attempts)).await.factor_first().0
}

/// Joins the causes of all servers that were asked into one.
pub(super) fn summary(role: &str, failures: &[(Arc<str>, Cause)]) -> Cause {
    let rejected = failures.iter().all(|(_, cause)| cause.kind() == CauseKind::Rejected);
    let kind = if rejected { CauseKind::Rejected } else { CauseKind::Unreachable };
    let texts: Vec<_> =
        failures.iter().map(|(name, cause)| format!("{role} {name}: {}", detail(cause))).collect();
    Cause::with_detail(kind, texts.join("; "))
}

pub(super) fn detail(cause: &Cause) -> String {
    cause.detail().map_or_else(|| cause.to_string(), str::to_owned)
}
