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
