//! Applies what a server tells about its run to the core's [`Quarantine`], which is the long guard.

use redlock_core::{Instant, Quarantine};

use crate::redis::codec::{ServerState, Support};

/// Takes the reply to an `INFO` that was sent at `asked_at`.
///
/// # Errors
/// Why the age of the server is not known. Such a server does not vote.
pub(crate) fn observe(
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
