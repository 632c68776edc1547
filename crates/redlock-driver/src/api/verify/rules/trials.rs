//! Derives findings from the trial leases. Does no I/O, as [`checks`](crate::api::verify::rules).

use std::sync::Arc;

use redlock_core::{Cause, CauseKind, Config, ErrorClass, Operation, Problem, Renewal, quorum};

use crate::api::verify::facts::{NodeFacts, Role, ServerFacts};
use crate::api::verify::finding::{Finding, FindingKind, Severity};
use crate::api::verify::trial::Tried;
use crate::redis::codec::{RUN_ID, UPTIME};

/// Checks on which nodes a lease can be held. Redlock tolerates a minority of nodes that fail, so
/// those are warnings. If more fail, they are errors.
pub(super) fn check_leases(
    nodes: &[NodeFacts],
    tried: &[Tried],
    config: &Config,
    findings: &mut Vec<Finding>,
) {
    // An error about the key of the trial, such as a missing permission, does not show that the
    // node refuses other keys.
    let failed = |tried: &&Tried| match tried {
        Tried::Failed(Operation::Acquire, cause) => !is_about_key(cause),
        _ => false,
    };
    let usable_nodes = nodes.len() - tried.iter().filter(failed).count();
    let severity_if_transient = if usable_nodes < quorum(nodes.len()) {
        Severity::Error
    } else {
        Severity::Warning
    };
    let severity_of = |cause: &Cause| {
        if is_transient(cause) {
            severity_if_transient
        } else {
            Severity::Error
        }
    };

    for (node, tried) in nodes.iter().zip(tried) {
        let mut add = |severity, kind| findings.push(Finding::at(&node.name, severity, kind));

        // The facts could not be read. A server that denies the permission for that was reached.
        if let Err(cause) = &node.server {
            let cause = cause.clone();
            let has_no_lease = matches!(tried, Tried::Failed(Operation::Acquire, _));
            if has_no_lease && cause.code() != Some("NOPERM") {
                add(severity_of(&cause), FindingKind::Unreachable { cause });
                continue;
            }
            add(Severity::Warning, FindingKind::Unchecked { cause });
        }

        let (operation, cause) = match tried {
            Tried::Held => continue,
            // The key is random, so the trial at another node has set it. `shared_keys` reports
            // that.
            Tried::Taken if nodes.len() > 1 => continue,
            Tried::Taken => (Operation::Acquire, taken_by_itself()),
            Tried::Failed(operation, cause) => (*operation, cause.clone()),
        };

        // If the facts of the server explain the failure, they have a finding of their own.
        if let Ok(Some(server)) = &node.server
            && explains(server, &cause)
        {
            continue;
        }
        if operation == Operation::Acquire && is_about_key(&cause) {
            add(Severity::Warning, FindingKind::Untried { cause });
            continue;
        }

        let severity = match operation {
            // Without automatic renewal, leases work although they cannot be extended.
            Operation::Extend if config.renewal() == Renewal::Off => Severity::Warning,
            _ => severity_of(&cause),
        };
        add(severity, FindingKind::NoLease { operation, cause });
    }
}

/// The cause for a single node whose key was already taken, although no other client uses that key.
fn taken_by_itself() -> Cause {
    let text = "its key was taken already, so the connection seems to send commands twice: turn its retries off";
    Cause::described(CauseKind::UnexpectedReply, text)
}

/// Whether the problem is transient. A wrong password or a missing permission is not, however many
/// nodes are left.
fn is_transient(cause: &Cause) -> bool {
    match cause.kind() {
        CauseKind::Rejected | CauseKind::UnexpectedReply | CauseKind::NoScripts => false,
        CauseKind::Server => {
            matches!(
                cause.code().map(ErrorClass::of),
                Some(ErrorClass::Unavailable | ErrorClass::Passing | ErrorClass::OutOfMemory)
            )
        }
        _ => true,
    }
}

/// Whether the user may not use the key of the trial lease. Other keys may still work.
fn is_about_key(cause: &Cause) -> bool {
    cause.problem() == Problem::ForbiddenKey
}

/// Whether another finding about this server already explains why it refuses a lease with this
/// cause.
fn explains(server: &ServerFacts, cause: &Cause) -> bool {
    match cause.code() {
        Some("READONLY") => server.role == Role::Replica,
        Some("MOVED") => server.shard,
        _ if cause.kind() == CauseKind::Quarantined => !(server.has(RUN_ID) && server.has(UPTIME)),
        _ => false,
    }
}

/// Reports nodes on which the key of the trial lease was already taken, because another node had
/// granted it.
pub(super) fn shared_keys(nodes: &[NodeFacts], tried: &[Tried], findings: &mut Vec<Finding>) {
    let known: Vec<Arc<str>> = findings
        .iter()
        .filter(|finding| finding.kind == FindingKind::SameServer)
        .flat_map(|finding| finding.nodes.iter().map(Arc::clone))
        .collect();

    for (node, tried) in nodes.iter().zip(tried) {
        if *tried == Tried::Taken && !known.contains(&node.name) {
            let kind = FindingKind::SharedKeys;
            findings.push(Finding::at(&node.name, Severity::Error, kind));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HELD: Tried = Tried::Held;

    fn server_error(text: &str) -> Cause {
        Cause::with_detail(CauseKind::Server, text)
    }

    fn refused(operation: Operation, text: &str) -> Tried {
        Tried::Failed(operation, server_error(text))
    }

    fn node(name: &str) -> NodeFacts {
        NodeFacts::of_server(name, Ok(Some(ServerFacts::default())))
    }

    fn found(
        nodes: &[NodeFacts],
        tried: &[Tried],
        config: &Config,
    ) -> Vec<(Severity, &'static str)> {
        let mut findings = Vec::new();
        check_leases(nodes, tried, config, &mut findings);
        if nodes.len() > 1 {
            shared_keys(nodes, tried, &mut findings);
        }
        findings
            .iter()
            .map(|finding| (finding.severity, finding.kind.name()))
            .collect()
    }

    #[test]
    fn severity_depends_on_the_cause() {
        let renewing = Config::builder()
            .auto_renew(Duration::from_secs(5))
            .build()
            .unwrap();
        let no_right = "NOPERM User locker has no permissions to run the 'eval' command";
        for (tried, alone, of_three) in [
            (HELD, None, None),
            (
                refused(Operation::Acquire, no_right),
                Some("no-lease"),
                Some(Severity::Error),
            ),
            (
                refused(Operation::Extend, no_right),
                Some("no-lease"),
                Some(Severity::Error),
            ),
            (
                refused(Operation::Release, no_right),
                Some("no-lease"),
                Some(Severity::Error),
            ),
            (
                refused(Operation::Acquire, "LOADING x"),
                Some("no-lease"),
                Some(Severity::Warning),
            ),
            (Tried::Taken, Some("no-lease"), Some(Severity::Error)),
        ] {
            let expected: Vec<_> = alone
                .into_iter()
                .map(|name| (Severity::Error, name))
                .collect();
            assert_eq!(
                found(&[node("a")], std::slice::from_ref(&tried), &renewing),
                expected,
                "{tried:?}"
            );
            let found = found(
                &["a", "b", "c"].map(node),
                &[tried.clone(), HELD, HELD],
                &renewing,
            );
            assert_eq!(found.first().map(|found| found.0), of_three, "{tried:?}");
        }
        // Without renewal, a lease works even if it cannot be extended.
        let tried = [refused(Operation::Extend, no_right)];
        let unrenewed = Config::builder().auto_renew(Renewal::Off).build().unwrap();
        assert_eq!(
            found(&[node("a")], &tried, &unrenewed),
            [(Severity::Warning, "no-lease")]
        );
    }

    #[test]
    fn forbidden_key_is_only_a_warning() {
        for text in [
            "NOPERM No permissions to access a key",
            "NOPERM this user has no permissions to access one of the keys used as arguments",
        ] {
            let tried = [refused(Operation::Acquire, text)];
            assert_eq!(
                found(&[node("a")], &tried, &Config::default()),
                [(Severity::Warning, "untried")]
            );
        }
    }

    #[test]
    fn node_without_facts_may_hold_leases() {
        let silent = |text| NodeFacts::of_server("a", Err(server_error(text)));
        let config = Config::default();
        for text in [
            "NOPERM no permissions to run the 'info' command",
            "ERR unknown command 'INFO'",
        ] {
            assert_eq!(
                found(&[silent(text)], &[HELD], &config),
                [(Severity::Warning, "unchecked")]
            );
        }
        let refused = [refused(
            Operation::Acquire,
            "NOAUTH Authentication required.",
        )];
        let found = found(
            &[silent("NOAUTH Authentication required.")],
            &refused,
            &config,
        );
        assert_eq!(found, [(Severity::Error, "unreachable")]);
    }

    #[test]
    fn problem_is_reported_once() {
        let mut replica = node("a");
        if let Ok(Some(server)) = &mut replica.server {
            server.role = Role::Replica;
        }
        assert_eq!(
            found(
                &[replica],
                &[refused(Operation::Acquire, "READONLY x")],
                &Config::default()
            ),
            []
        );
    }

    #[test]
    fn nodes_with_shared_keys_are_found() {
        let tried = [HELD, Tried::Taken, HELD];
        let nodes = ["a", "b", "c"].map(node);
        assert_eq!(
            found(&nodes, &tried, &Config::default()),
            [(Severity::Error, "shared-keys")]
        );
        let known = Finding {
            severity: Severity::Error,
            nodes: vec!["a".into(), "b".into()],
            kind: FindingKind::SameServer,
        };
        let mut findings = vec![known.clone()];
        shared_keys(&nodes, &tried, &mut findings);
        assert_eq!(findings, [known]);
    }
}
