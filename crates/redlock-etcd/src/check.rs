//! Looks for members that have a problem.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Cause, CauseKind, Problem, Runtime as _};

use crate::api::{StatusRequest, StatusResponse};
use crate::cluster::{CallError, Cluster};

/// Asks all members how they are. Fails if one of them does not reply, has an alarm, is too old, or
/// belongs to another cluster.
pub(crate) async fn check(cluster: Arc<Cluster>) -> Result<(), Cause> {
    let end = cluster.runtime().now().saturating_add(TIMEOUT);
    let statuses = cluster
        .call_each(&StatusRequest {}, end)
        .await
        .map_err(|error| error.cause)?;

    let mut errors = statuses
        .iter()
        .filter_map(|(_, status)| status.as_ref().err());
    let has_other_cluster = errors.any(|error| error.cause.problem() == Problem::OtherCluster);

    let problems: Vec<_> = statuses
        .into_iter()
        .filter_map(|(member, status)| Some(format!("member {member}: {}", problem(status)?)))
        .collect();
    if problems.is_empty() {
        return Ok(());
    }

    let cause = Cause::with_detail(CauseKind::Server, problems.join("; "));
    if has_other_cluster {
        return Err(cause.with_problem(Problem::OtherCluster));
    }
    Err(cause)
}

/// Describes what is wrong with a member that has replied this to a request for its status.
fn problem(status: Result<StatusResponse, CallError>) -> Option<String> {
    match status {
        // Some versions give their status only to root. A member that refuses it runs, and knows a
        // leader.
        Err(error) if error.says("permission denied") => None,
        Err(error) => Some(error.cause.to_string()),
        Ok(status) if !status.errors.is_empty() => Some(status.errors.join(", ")),
        Ok(StatusResponse { version, .. }) => {
            let minimum = upgrade_for(&version)?;
            Some(format!(
                "version {version} can repeat fencing tokens after a crash: upgrade to {minimum} or later"
            ))
        }
    }
}

/// Returns the first version whose revisions never go back, if this version is older.
///
/// Revisions are the fencing tokens, and a crash during a compaction can lower them:
/// <https://github.com/etcd-io/etcd/issues/17780>.
fn upgrade_for(version: &str) -> Option<&'static str> {
    let mut numbers = version
        .split(['.', '-', '+'])
        .map_while(|number| number.parse::<u32>().ok());
    match (numbers.next()?, numbers.next()?, numbers.next()?) {
        (3, ..4, _) | (3, 4, ..32) => Some("3.4.32"),
        (3, 5, ..14) => Some("3.5.14"),
        _ => None,
    }
}

const TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_is_described() {
        let status = |version: &str, errors: &[&str]| StatusResponse {
            header: None,
            version: version.to_owned(),
            errors: errors.iter().map(|error| (*error).to_owned()).collect(),
        };
        for version in ["3.4.32", "3.5.14", "3.5.30", "3.6.0", "4.0.0", "unknown"] {
            assert_eq!(problem(Ok(status(version, &[]))), None);
        }
        for (version, minimum) in [
            ("3.3.27", "3.4.32"),
            ("3.4.31", "3.4.32"),
            ("3.5.0-rc.1", "3.5.14"),
            ("3.5.13", "3.5.14"),
        ] {
            assert!(
                problem(Ok(status(version, &[]))).is_some_and(|text| text.contains(minimum)),
                "{version}"
            );
        }
        assert_eq!(
            problem(Ok(status("3.4.23", &["alarm:NOSPACE"]))).as_deref(),
            Some("alarm:NOSPACE")
        );
        let silent = CallError::transient(Cause::new(CauseKind::Timeout));
        assert_eq!(problem(Err(silent)).as_deref(), Some("no answer in time"));
    }
}
