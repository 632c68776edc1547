//! Checks that there is one holder, unless a fault that no protection covers has hit the earlier lease.

use redlock_core::Token;

use crate::choices::Millis;
use crate::exemptions::Exemption;
use crate::world::address::PAUSE;
use crate::world::history::Short;
use crate::world::state::State;

/// A lease that a client has got.
#[derive(Clone, Copy)]
pub(super) struct Grant {
    client: usize,
    token: Token,
    /// When its acquire began.
    begun: Millis,
}

impl Grant {
    pub(super) const fn new(client: usize, token: Token, begun: Millis) -> Self {
        Self {
            client,
            token,
            begun,
        }
    }

    pub(super) const fn token(self) -> Token {
        self.token
    }
}

/// Requires that the `last` lease on a resource is not valid when the `next` one begins.
pub(super) fn require_one_holder(state: &mut State, last: Grant, is_valid: bool, next: Grant) {
    let since_last = |at: Option<Millis>| at.filter(|at| *at >= last.begun);
    let (scenario, history) = (&state.scenario, &state.history);

    // A grant that waits for a late replica can be older than the last lease.
    let is_flushed = history.flushed_at >= Some(last.begun.min(next.begun));
    let is_at_former = state.is_granted_at_former(last.token)
        || state.is_extended_at_former(last.token)
        || state.is_connected_to_former(last.client)
        || state.is_granted_at_former(next.token);

    let is_misled = [last, next]
        .iter()
        .any(|it| state.is_granted_after_dial_to_former(it.token));

    // Behind a plain URL, the guard after a promotion lets the holder hear of its loss.
    let promoted_at = since_last(history.late_replica_promoted_at);
    let has_guard = scenario.has_one_address() && scenario.has_info;
    let is_unguarded = promoted_at.is_some() && !has_guard;

    // A client stays at an old primary if it has gone on without the replica, or its redial fails.
    let has_failed_redial =
        |it: &Grant| state.has_command_fault(it.client, it.begun.saturating_sub(PAUSE));
    let misses_promotion = is_at_former
        && (history.late_replica_promoted_at.is_some()
            || [last, next].iter().any(has_failed_redial));

    let emptied_at = since_last(state.servers[0].emptied_at);
    let is_cut_off = |at| history.node_fault_until > at || state.has_command_fault(last.client, at);
    let misses_guard = emptied_at.into_iter().chain(promoted_at).any(is_cut_off);

    let is_evicted = emptied_at.is_some() && state.has_evicted();
    // Another member of a Cluster has no guard for the crash or the eviction.
    let server_of = |grant: Grant| {
        history
            .grants(grant.token)
            .next()
            .map(|it| state.links[it.link].server)
    };
    let is_lost_elsewhere = emptied_at.is_some() && server_of(last) != server_of(next);

    let has_follower = scenario.follower.is_some();
    let exemptions = [
        (Exemption::Flush, is_flushed),
        (Exemption::OldPrimary, is_misled),
        (
            Exemption::TwoFailures,
            is_unguarded || misses_guard || misses_promotion || is_lost_elsewhere,
        ),
        (
            Exemption::NoInfo,
            !scenario.has_info && (is_evicted || is_at_former),
        ),
        (
            Exemption::UnknownFollower,
            !scenario.has_info && has_follower && state.loses_grant(last.token),
        ),
    ];

    let message = format_args!("{} and {} both hold", Short(last.token), Short(next.token));
    state.require_unless("exclusion", !is_valid, &exemptions, message);
}
