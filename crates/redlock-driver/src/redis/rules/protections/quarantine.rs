//! Applies what a server tells about its run to the core's [`Quarantine`]. The manual calls
//! that the long guard.

use std::time::Duration;

use redlock_core::{Instant, Quarantine};

use super::NodeParts;
use crate::redis::codec::{Greeting, ServerState, Support};
use crate::redis::rules::outbox::Output;
use crate::request::LoggedOnce;

/// Takes the replies to the queries of a dial, and reports the state of the guard.
pub(super) fn on_greeting<S>(
    guard: &mut Quarantine,
    now: Instant,
    greeting: &Greeting,
    node: &mut NodeParts<'_, S>,
) {
    let observed = observe(guard, greeting.asked_at, now, &greeting.server);
    node.health.set_quarantine(now, guard);

    if let Err(reason) = observed {
        let is_repetition = !node.health.mark_logged(LoggedOnce::NoAge);
        node.out.push(Output::NoAge {
            reason,
            is_repetition,
        });
    } else {
        node.health.forget_logged(LoggedOnce::NoAge);
    }
}

/// Returns when to ask again for the age of a server that has not told it.
pub(super) fn next_query(guard: &Quarantine, now: Instant) -> Option<Instant> {
    (!guard.is_known()).then(|| now.saturating_add(AGE_INTERVAL))
}

/// Takes the reply to an `INFO` that was sent at `asked_at`.
///
/// # Errors
/// Why the age of the server is not known. Such a server does not vote.
fn observe(
    guard: &mut Quarantine,
    asked_at: Instant,
    now: Instant,
    server: &ServerState,
) -> Result<(), String> {
    let run = server.run_info().map_err(|field| explain(server, field));
    match &run {
        Ok(run) => guard.observe(asked_at, now, &run.id, run.min_age),
        Err(reason) => guard.observe_unknown(reason.as_str()),
    }
    run.map(drop)
}

fn explain(server: &ServerState, missing_field: &str) -> String {
    match server.info.refusal().and_then(|cause| cause.code()) {
        Some("NOPERM") => "INFO is refused (NOPERM): give the user the permission +info".to_owned(),
        Some(code) => format!("INFO is refused ({code})"),
        None if matches!(server.info, Support::Failed(_)) => "INFO has failed".to_owned(),
        // Dragonfly and Kvrocks do not send these fields.
        None => format!(
            "the server's INFO has no {missing_field}, without which restart_guard cannot be kept: leave restart_guard out, or \
             use Redis or Valkey"
        ),
    }
}

const AGE_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, server_state};
    use crate::redis::testing::set;

    #[test]
    fn guard_counts_from_the_start_of_the_server() {
        let mut guard = Quarantine::new(Duration::from_secs(3));
        let server = server_state("run_id:a uptime_in_seconds:2");
        observe(&mut guard, at(0), at(0), &server).unwrap();

        set(1, 1).check(&guard, at(1_999)).unwrap_err();
        set(1, 1).check(&guard, at(2_000)).unwrap();
    }

    #[test]
    fn server_without_a_run_id_does_not_vote() {
        let mut guard = Quarantine::new(Duration::from_secs(3));
        observe(
            &mut guard,
            at(0),
            at(0),
            &server_state("uptime_in_seconds:900"),
        )
        .unwrap_err();

        let fault = set(1, 1).check(&guard, at(9_000)).unwrap_err();
        assert!(fault.to_string().contains("INFO has no run_id"), "{fault}");
    }
}
