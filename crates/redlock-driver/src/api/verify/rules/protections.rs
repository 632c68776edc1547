//! Reports the protections that are off or unknown after the trial lease. Does no I/O.

use super::forgets;
use crate::api::verify::facts::NodeFacts;
use crate::api::verify::finding::{Finding, FindingKind, Severity};
use crate::api::verify::trial::Tried;
use crate::request::{Hazard, OffReason, Protection};

/// Warns of each protection of a node that no other finding covers.
pub(super) fn check(node: &NodeFacts, tried: &Tried, findings: &mut Vec<Finding>) {
    // A failed trial and a server without `INFO` have findings of their own.
    let is_checked = *tried == Tried::Held && matches!(node.server, Ok(Some(_)));
    let mut servers = node.servers().map(|(_, server)| server);
    let refuses_wait = servers.any(|it| it.wait_refusal.is_some());

    for (hazard, protection) in node.protections.iter() {
        let reason = match protection {
            Protection::InForce | Protection::NotNeeded => continue,
            _ if hazard == Hazard::Restart && keeps_all_keys(node) => continue,
            // The rules for the settings of the server say whether these matter.
            Protection::Off(OffReason::Setting | OffReason::OwnConnections) => continue,
            Protection::Off(OffReason::NoWait) if refuses_wait => continue,
            Protection::Off(reason) => Some(reason.clone()),
            Protection::Unknown if is_checked && node.can_await_replicas => None,
            Protection::Unknown => continue,
        };

        let kind = FindingKind::Unprotected { hazard, reason };
        findings.push(Finding::at(&node.name, Severity::Warning, kind));
    }
}

/// Returns whether each server of a node is known to lose no key in a restart.
fn keeps_all_keys(node: &NodeFacts) -> bool {
    let mut servers = node.servers().map(|(_, server)| server);
    node.server.is_ok() && servers.all(|server| forgets(server).is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::verify::facts::ServerFacts;
    use crate::request::Protections;

    /// Returns the hazards with a finding, if all protections have this state.
    fn found(info: &str, state: &Protection) -> Vec<Hazard> {
        let mut node = NodeFacts::of_server("a", Ok(Some(ServerFacts::from_info(info))));
        node.protections = Protections::from_fn(|_| state.clone());

        let mut findings = Vec::new();
        check(&node, &Tried::Held, &mut findings);

        let hazard_of = |finding: Finding| match finding.kind {
            FindingKind::Unprotected { hazard, .. } => hazard,
            other => panic!("{other:?}"),
        };
        findings.into_iter().map(hazard_of).collect()
    }

    #[test]
    fn protection_that_is_off_or_unknown_is_a_finding_unless_the_server_needs_none() {
        for state in [Protection::Unknown, Protection::Off(OffReason::NoScripts)] {
            let all = [Hazard::Restart, Hazard::Failover, Hazard::Eviction];
            assert_eq!(found("aof_enabled:0", &state), all);
            assert_eq!(found("aof_enabled:1", &state), all[1..]);
        }
        assert_eq!(found("aof_enabled:0", &Protection::InForce), []);
    }
}
