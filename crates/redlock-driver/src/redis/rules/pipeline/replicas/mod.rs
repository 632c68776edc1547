//! Decides which writes replicas must confirm, and whether they have.
//!
//! `WAIT` covers what its own connection has written. So it is in the same batch, and a request
//! that is sent again gets another one.
//!
//! | module | who confirms |
//! | --- | --- |
//! | [`history`], [`watch`], [`recount`], [`unacknowledged`] | by default, one replica that a failover would promote, and all in a cluster |
//! | [`required`] | as many replicas as the setting `replicas` says |
//! | [`confirmation`] | all that could be promoted, in place of a sentinel that is missing |

pub(super) mod confirmation;
pub(super) mod history;
mod recount;
pub(super) mod required;
pub(super) mod unacknowledged;
pub(crate) mod wait_timeout;
pub(super) mod watch;

use redlock_core::Reply;

use super::entry::{EndedTry, Entry};
use crate::request::{Request, Role};

/// Returns whether replicas must confirm a request. The delete of a lease needs none: if it is
/// lost, the key expires.
fn is_replicated(request: &Request) -> bool {
    match request.role {
        Role::Acquire | Role::Extend => true,
        Role::Release if request.delayed().is_some() || request.is_script() => true,
        Role::Release | Role::Other => request.description.is_replicated,
    }
}

/// Returns whether replicas must confirm a request for its caller.
#[inline]
pub(super) fn is_awaited_write<S>(entry: &Entry<S>) -> bool {
    entry.sink.is_some() && is_replicated(&entry.request)
}

/// Returns whether such a request waits for the default confirmation. A restore does not prolong
/// its lease, and the trial of a health check gives no lease.
#[inline]
pub(super) fn waits_by_default<S>(entry: &Entry<S>) -> bool {
    is_awaited_write(entry) && !entry.request.is_restore() && !entry.request.is_trial
}

/// Returns whether this is the yes to a request that waits for the default confirmation.
pub(crate) fn is_executed_write<S>(ended: &EndedTry<S>) -> bool {
    let entry = ended.entry();
    let is_yes = matches!(ended.reply(), Ok(reply) if !is_refusal(&entry.request, reply));
    is_yes && waits_by_default(entry)
}

/// Returns whether a reply is an error, or says no.
fn is_refusal(request: &Request, reply: &Reply) -> bool {
    match (request.role, reply) {
        (_, Reply::Error(_)) => true,
        (Role::Acquire | Role::Extend | Role::Release, Reply::Int(0) | Reply::Nil) => true,
        // For a claim, a number says that the queue has no item, and when the next one is due.
        (Role::Acquire, Reply::Int(_)) => request.is_script(),
        _ => (request.description.is_taken)(reply),
    }
}
