//! Explains a failure or a timeout: which server was to reply, which step was under way, and
//! whether the port speaks TLS.
//!
//! The name of a node lists its sentinels, or some members of its cluster. A timeout with that name
//! alone would blame the servers that have replied.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use redlock_core::{
    Cause, CauseKind, ConnectStep, Event, ExtendError, Fault, Instant, Outcome, Party, Problem,
};

use super::Node;
use crate::redis::Endpoint;
use crate::redis::connect::{CONNECT_TIMEOUT, QueryDial, speaks_resp, speaks_tls};
use crate::runtime::{Runtime, timeout};

impl Node {
    /// Completes the cause of a query whose future has just been dropped at its timeout: with the
    /// step of connecting that was late, and the times of the slow ones. For the program too, and
    /// not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn explain_query_timeout(&self, key: Option<&str>, mut cause: Cause) -> Cause {
        if cause.kind() == CauseKind::Timeout
            && let Some(endpoint) = self.usable_endpoint()
            && let Some(QueryDial::Unfinished(steps)) = endpoint.settings().take_query_dial()
            && let Some(step) = steps.last()
        {
            cause = Problem::StillConnecting
                .cause()
                .waiting_for(Some(step))
                .and(format!(" ({steps})"));
        }
        self.explain_timeout(key, cause)
    }

    /// Returns how long the connection for a query has taken that has just been opened, and the
    /// times of its slow steps.
    pub(crate) fn time_to_connect(&self) -> Option<(Duration, String)> {
        let dial = self.usable_endpoint()?.settings().take_query_dial()?;
        let steps = dial.steps();
        Some((steps.total(), steps.to_string()))
    }

    /// Runs a query, and finds out whether it fails because the URL and the port disagree about
    /// TLS. The query must end by `deadline`.
    pub(crate) async fn diagnose_tls<T>(
        &self,
        runtime: &impl Runtime,
        deadline: Instant,
        query: impl Future<Output = Result<T, Cause>>,
    ) -> Result<T, Cause> {
        let Some((address, is_tls)) = self.usable_endpoint().and_then(Endpoint::first_named) else {
            return query.await;
        };
        let time_left = || deadline.saturating_since(runtime.now());

        // If the port speaks no TLS, Redis waits for the end of a line in the `ClientHello`. The
        // query does not fail by itself, so the port is probed while the query is slow.
        if is_tls {
            let probe = async {
                timeout::sleep(runtime, (time_left() / 2).min(CONNECT_TIMEOUT / 2)).await;
                if speaks_resp(address, time_left()).await {
                    Err(wrong_scheme(USE_NO_TLS))
                } else {
                    pending().await
                }
            };
            let (first_result, _) = select(pin!(query), pin!(probe)).await.factor_first();
            return first_result;
        }

        // A port that speaks TLS closes a plain connection, so it is probed after such a failure.
        let result = query.await;
        if result.as_ref().is_err_and(is_closed_by_server) {
            let probe = speaks_tls(address, time_left());
            if timeout::timeout_at(runtime, deadline, probe).await == Some(true) {
                return Err(wrong_scheme(USE_TLS));
            }
        }
        result
    }

    /// Returns `None` also in a forked child, where the locks of the endpoint may be held for ever.
    pub(crate) fn usable_endpoint(&self) -> Option<&Endpoint> {
        self.inner.peek()?;
        self.endpoint.as_ref()
    }
}

/// Whether a server that the URL names may have accepted the connection, and closed it without a
/// reply.
fn is_closed_by_server(cause: &Cause) -> bool {
    let has_no_connection = matches!(
        cause.kind(),
        CauseKind::Disconnected | CauseKind::Unreachable
    );
    // These failures are in this process, or at a server that sentinels or a cluster have named.
    let is_other_party = matches!(cause.party(), Party::Client | Party::Primary | Party::Shard);

    let is_before_accept = matches!(cause.step(), Some(ConnectStep::LookUp | ConnectStep::Tcp));
    let was_never_accepted = match cause.problem() {
        Problem::Refused | Problem::UnknownHost | Problem::SlowResolver => true,
        // The sentinels have replied, and no primary was dialled.
        Problem::Failover => true,
        _ => cause.is_timeout() && is_before_accept,
    };

    has_no_connection && !is_other_party && !was_never_accepted
}

fn wrong_scheme(advice: &'static str) -> Cause {
    Cause::described(CauseKind::Rejected, advice).with_problem(Problem::WrongUrl)
}

impl Node {
    /// Completes the cause of a request for `key` that had no reply in time. Returns other causes
    /// as they are. For the program too, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn explain_timeout(&self, key: Option<&str>, cause: Cause) -> Cause {
        let is_write = false;
        self.completed(key, &cause, is_write).unwrap_or(cause)
    }

    /// Adds to a timeout which server was to reply, and that it may be waiting for its replicas.
    /// Returns `None` if there is nothing to add. `is_write` says that replicas must confirm the
    /// request, if the node has any.
    fn completed(&self, key: Option<&str>, cause: &Cause, is_write: bool) -> Option<Cause> {
        let endpoint = self.endpoint.as_ref()?;
        let replicas = self.inner.peek()?.replicas();

        let is_connecting = matches!(
            cause.problem(),
            Problem::StillConnecting
                | Problem::NoConnection
                | Problem::Starting
                | Problem::SlowDial
        );
        let is_silent = cause.kind() == CauseKind::Timeout || cause.problem() == Problem::NoReply;
        let is_timeout = is_silent || is_connecting;
        // `Party::Server` is the default. A cause with another party names its source already.
        if !is_timeout || cause.party() != Party::Server {
            return None;
        }

        let mut completed = cause.clone();
        // A server checks the limit of `WAIT` only every 100 ms, so its reply may come after a
        // short timeout.
        if is_write && replicas > 0 && !is_connecting {
            let late = cause.detail().unwrap_or("no reply");
            let text = format!(
                "{late}; it may be waiting for its replicas, of which {replicas} must confirm"
            );
            completed = cause
                .restated(cause.kind(), text)
                .with_problem(Problem::AwaitsReplicas);
        }

        if let Some((party, address)) = endpoint.found_server(key) {
            completed = completed.at(party, &address);
        }
        (completed != *cause).then_some(completed)
    }

    /// Replaces the timeout of the end of a claim with the reason why its server is down. That end
    /// waits for the next connection, so it does not get the errors of the attempts to connect.
    fn explain_end_of_claim(&self, now: Instant, outcome: &mut Outcome) {
        let is_late = match outcome {
            Outcome::Silent { .. } => true,
            Outcome::Fault(fault) => fault.cause().kind() == CauseKind::Timeout,
            Outcome::Yes | Outcome::No | Outcome::NotAwaited => false,
        };

        if is_late
            && let Some(claims) = self.peek_services().as_claims()
            && let Some(cause) = claims.node().outage(now)
            && cause.kind() != CauseKind::Timeout
        {
            *outcome = Outcome::Fault(Fault::Unknown(cause));
        }
    }
}

/// Completes the timeouts in an event of the lease on `key`. A silent node of which more is known
/// gets a fault. `lag` is how long after its deadline the operation has ended.
pub(crate) fn explain_timeouts(
    nodes: &[Node],
    key: &str,
    now: Instant,
    lag: Duration,
    event: &mut Event,
) {
    // `is_write` says that replicas must confirm the operation, which a release does not need.
    let (report, is_write) = match event {
        Event::AcquireFailed(cause) | Event::AttemptFailed { cause, .. } => {
            (&mut cause.quorum, true)
        }
        Event::ExtendFailed(ExtendError::NotExtended(cause)) | Event::RenewFailed { cause, .. } => {
            (cause, true)
        }
        Event::ReleaseFailed(cause) => (cause, false),
        // The other events have no reports of nodes.
        _ => return,
    };
    let is_release = !is_write;

    for (node, report) in nodes.iter().zip(&mut report.nodes) {
        let complete = |cause: &Cause| {
            with_lag(cause, lag).or_else(|| node.completed(Some(key), cause, is_write))
        };

        match &mut report.outcome {
            Outcome::Silent { waited } => {
                let rounded_millis = (waited.as_micros() + 500) / 1_000;
                let detail = format!("no reply in {rounded_millis} ms");
                let silence = Cause::described(CauseKind::Timeout, detail);
                if let Some(cause) = complete(&silence) {
                    report.outcome = Outcome::Fault(Fault::Unknown(cause));
                }
            }
            Outcome::Fault(Fault::NotExecuted(cause) | Fault::Unknown(cause)) => {
                if let Some(completed) = complete(cause) {
                    *cause = completed;
                }
            }
            Outcome::Yes | Outcome::No | Outcome::NotAwaited => {}
        }

        if is_release {
            node.explain_end_of_claim(now, &mut report.outcome);
        }
    }
}

/// Adds to a timeout that this process was late, if that may have caused it.
fn with_lag(cause: &Cause, lag: Duration) -> Option<Cause> {
    let may_be_lag = matches!(cause.kind(), CauseKind::Timeout | CauseKind::Overloaded);
    if !may_be_lag || lag < MIN_REPORTED_LAG {
        return None;
    }

    let late = format!(
        "this process was {} ms late: it is busy or was paused",
        lag.as_millis()
    );
    let text = match cause.detail() {
        Some(detail) => format!("{detail}; {late}"),
        None => late,
    };
    Some(cause.restated(cause.kind(), text))
}

const MIN_REPORTED_LAG: Duration = Duration::from_millis(500);

const USE_TLS: &str = "this port speaks TLS: write rediss instead of redis at the start of the URL";
const USE_NO_TLS: &str =
    "this port speaks no TLS: write redis instead of rediss, or name the port that has TLS";
