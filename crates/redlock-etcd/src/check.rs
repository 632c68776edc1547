//! Looks for members that have a problem.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Cause, CauseKind, Runtime as _};

use crate::api::{StatusRequest, StatusResponse};
use crate::cluster::{CallError, Cluster};

/// Asks all members how they are. Fails if one of them does not reply, has an alarm, or may lose data.
pub(crate) async fn check(cluster: Arc<Cluster>) -> Result<(), Cause> {
    let end = cluster.runtime().now().saturating_add(TIMEOUT);
    let statuses = cluster.call_each(&StatusRequest {}, end).await.map_err(|error| error.cause)?;
    let problems: Vec<_> = statuses
        .into_iter()
        .filter_map(|(member, status)| Some(format!("member {member}: {}", problem(status)?)))
        .collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(Cause::with_detail(CauseKind::Server, problems.join("; ")))
}

fn problem(status: Result<StatusResponse, CallError>) -> Option<String> {
    match status {
        Err(error) => Some(error.cause.to_string()),
        Ok(status) if !status.errors.is_empty() => Some(status.errors.join(", ")),
        Ok(status) if INCONSISTENT.contains(&&*status.version) => {
            let version = status.version;
            Some(format!("version {version} may lose data after a crash: upgrade to 3.5.3 or later"))
        }
        Ok(_) => None,
    }
}

/// After a crash, a member of these versions may differ from the others for good.
const INCONSISTENT: [&str; 3] = ["3.5.0", "3.5.1", "3.5.2"];

const TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_is_described() {
        let status = |version: &str, errors: &[&str]| StatusResponse {
            version: version.to_owned(),
            errors: errors.iter().map(|error| (*error).to_owned()).collect(),
        };
        assert_eq!(problem(Ok(status("3.5.3", &[]))), None);
        assert!(problem(Ok(status("3.5.2", &[]))).is_some_and(|text| text.contains("3.5.3")));
        assert_eq!(problem(Ok(status("3.4.23", &["alarm:NOSPACE"]))).as_deref(), Some("alarm:NOSPACE"));
        let silent = CallError::passing(Cause::new(CauseKind::Timeout));
        assert_eq!(problem(Err(silent)).as_deref(), Some("no answer in time"));
    }
}
