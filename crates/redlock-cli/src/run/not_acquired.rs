//! Builds the message for a lease that was not acquired: who holds the resource, or which node does
//! not reply.

use std::time::Duration;

use redlock_core::{Party, server_at};
use redlock_tokio::{Cause, CauseKind, NotAcquired, NotAcquiredReason, Outcome};

use crate::nodes::Advice;
use crate::output::holder;
use crate::store::{Expiry, Status, Value, Verdict, reason};
use crate::{parent_leases, ticket};

/// Explains why the resource may never become free, if that is so. `None` otherwise.
///
/// This is printed in every mode. Otherwise a cron job or a standby would fail forever without a
/// message.
pub(super) fn never_free(status: &Status) -> Option<String> {
    let resource = &status.resource;
    if let Verdict::Held { key, .. } = status.verdict() {
        let parent_tokens = parent_leases::tokens();
        let is_held_by_parent = parent_tokens
            .iter()
            .any(|token| key.value.token() == Some(token));
        if is_held_by_parent {
            return Some(format!(
                "{resource} is locked by the job that has started this one, and so is not free \
                 before that has ended: give this one another --resource, or run its command \
                 without redlock"
            ));
        }

        // An earlier step may have run `redlock acquire`, and left its ticket in the environment.
        if let Ok(Some(own)) = ticket::from_environment()
            && ticket::owns(&own, &key.value)
        {
            return Some(format!(
                "{resource} is locked by the ticket in {}, which is that of this pipeline: run \
                 the command without redlock, give it another --resource, or release the ticket \
                 first",
                ticket::VARIABLE
            ));
        }

        if key.expiry == Expiry::Unknown && !key.is_lease() {
            return Some(format!(
                "{resource} is locked by a key that is not a lock of redlock, and may never \
                 expire: give the user the ACL permission for PTTL to find out"
            ));
        }
    }

    let never_expiring = status
        .keys()
        .filter(|key| key.expiry == Expiry::Never)
        .count();
    // The other nodes are a majority, so the resource can become free.
    if never_expiring <= status.nodes.len() / 2 {
        return None;
    }

    let is_foreign = status.keys().any(|key| key.value == Value::OtherType);
    let foreign = if is_foreign {
        ", and that is not a lock of redlock"
    } else {
        ""
    };
    Some(format!(
        "{resource} is locked by a key that never expires{foreign}: it will not be free by \
         itself. Delete the key if nothing uses it, or use another --resource"
    ))
}

/// Names the holder if it still works, and had done so for longer than `at_least` when this program
/// began, `waited` ago.
///
/// A younger holder belongs to the same round of a scheduled job. An older one may hang, and keep
/// all later rounds from running.
pub(super) fn overrun(status: &Status, at_least: Duration, waited: Duration) -> Option<String> {
    let key = status.likely_holder()?;
    let holder = holder::details(&key.value)?;
    if holder.is_released() {
        return None;
    }

    let age_at_start = holder::age(&holder)?.saturating_sub(waited);
    if age_at_start <= at_least {
        return None;
    }

    // The manual tells operators to look for `an earlier run that overruns`.
    Some(format!(
        "{} is locked by an earlier run that overruns: {}",
        status.resource,
        holder::describe(&key)
    ))
}

/// Says who holds the resource. `status` is from after the failed attempt, so it may show less.
pub(super) fn taken(failure: &NotAcquired, status: &Status) -> String {
    let resource = &status.resource;
    let waited = match failure.reason {
        NotAcquiredReason::WaitedInVain { .. } => "waited in vain: ",
        _ => "",
    };
    let is_split =
        failure.reason == NotAcquiredReason::SplitVote || status.verdict() == Verdict::Split;

    match status.likely_holder() {
        // The value tells more than a token: it has a label, or is from `redlock acquire`.
        Some(key) if holder::details(&key.value).is_some() || ticket::is_marked(&key.value) => {
            format!("{waited}{resource} is locked by {}", holder::describe(&key))
        }
        Some(key) => format!(
            "{waited}{resource} is locked by another client ({})",
            holder::times(&key)
        ),
        None if is_split => {
            format!(
                "{waited}the vote on {resource} is split: no client has a majority of the nodes. \
                 Others ask at the same time, or have crashed during an attempt: use a --wait \
                 that is longer than their ttl"
            )
        }
        None => format!("{waited}{resource} is locked by another client"),
    }
}

/// Lists the nodes that have failed, if the holder is not known because of them.
pub(super) fn outage(status: &Status, advice: &Advice) -> Option<String> {
    if status.verdict() != Verdict::Unknown {
        return None;
    }

    let mut parts = Vec::new();
    let mut remedy = None;
    for node in &status.nodes {
        if let Err(cause) = &node.reply {
            parts.push(describe_failure(&node.node, cause));
            remedy = remedy.or_else(|| advice.remedy(cause));
        }
    }

    parts.extend(remedy);
    Some(parts.join("; "))
}

/// Says why a node has failed. It is called silent only if nothing else explains the failure.
fn describe_failure(node: &str, cause: &Cause) -> String {
    // A name with `@` lists sentinels or members of a cluster. Some of these may have replied, so
    // "does not answer" could be wrong.
    let has_several_servers = node.contains('@');
    let is_explained = cause.party() == Party::Client || cause.remedy().is_some();

    let verb = match cause.kind() {
        CauseKind::Server | CauseKind::Rejected => " refuses",
        _ if has_several_servers || is_explained => "",
        _ => " does not answer",
    };
    format!("{}{verb}: {}", server_at(node), reason(cause))
}

/// Says why the nodes did not grant the lease, and what to do about it.
pub(super) fn unreachable(subject: &str, failure: &NotAcquired, advice: &Advice) -> String {
    let remedy = failure
        .quorum
        .nodes
        .iter()
        .find_map(|report| match &report.outcome {
            // The library's own remedy is part of its message, so add ours only if it differs.
            Outcome::Fault(fault) => advice
                .remedy(fault.cause())
                .filter(|it| Some(it.as_str()) != fault.cause().remedy()),
            _ => None,
        });
    let remedy = remedy
        .map(|remedy| format!("; {remedy}"))
        .unwrap_or_default();

    // The library names its own setting, and not the option of this program.
    if failure.reason == NotAcquiredReason::FencingDisagreement {
        return format!(
            "{subject} was not acquired, granted, but the nodes gave different fencing numbers \
             (if resources share the counter, use --shared-fence): {}{remedy}",
            failure.quorum
        );
    }
    format!("{subject} was {failure}{remedy}")
}

#[cfg(test)]
mod tests {
    use redlock_core::{NodeId, NodeReport, Operation, QuorumError};

    use super::*;

    #[test]
    fn different_fencing_numbers_name_the_option_and_leave_other_text_alone() {
        let refusal = Cause::with_detail(CauseKind::Server, "ERR no key shared_fencing");
        let fault = Outcome::Fault(redlock_core::Fault::NotExecuted(refusal));
        let nodes = [(0, Outcome::Yes), (1, Outcome::Yes), (2, fault)];
        let nodes = nodes.map(|(index, outcome)| NodeReport {
            node: NodeId::new(index),
            name: format!("shared_fencing:{index}").into(),
            outcome,
        });
        let failure = NotAcquired {
            reason: NotAcquiredReason::FencingDisagreement,
            quorum: QuorumError {
                operation: Operation::Acquire,
                succeeded: 2,
                required: 2,
                nodes: nodes.into(),
            },
        };

        let message = unreachable("job", &failure, &Advice::default());
        let of_library = format!("job was {failure}");
        assert_eq!(
            message,
            of_library.replace("use shared_fencing", "use --shared-fence")
        );
        assert!(message.contains("shared_fencing:2"), "{message}");
    }
}
