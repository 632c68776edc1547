//! Keeps the renewals whose round has ended, but which a quorum may still grant.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::extensions::Extensions;
use super::node_state::NodeState;
use super::round::quorum_ttl;
use super::vote_state::VoteState;
use crate::config::Ttl;
use crate::id::CommandId;
use crate::quorum;
use crate::time::Instant;

/// The late renewals of a held lease, the oldest first.
///
/// Each awaits one of the pending [`Extensions`], which bounds their number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LateRenewals(Vec<LateRenewal>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LateRenewal {
    started: Instant,
    requested_ttl: Ttl,
    votes: Box<[VoteState]>,
    precedes_repair: bool,
}

/// What a quorum has guaranteed: the keys live for `ttl` from `started`.
#[derive(Clone, Copy)]
pub(crate) struct Grant {
    pub(crate) started: Instant,
    pub(crate) ttl: Ttl,
    /// A suspended node was repaired, or a key restored, after the end of this round.
    pub(crate) precedes_repair: bool,
}

impl LateRenewals {
    /// Adds the round that ends, with the votes that `nodes` have given so far.
    pub(crate) fn add(&mut self, started: Instant, requested_ttl: Ttl, nodes: &[NodeState]) {
        self.0.push(LateRenewal {
            started,
            requested_ttl,
            votes: nodes.iter().map(|node| node.vote.clone()).collect(),
            precedes_repair: false,
        });
    }

    /// Notes that a suspended node is repaired, or a key is restored. These renewals say nothing of
    /// the time until then.
    pub(crate) fn on_repair_sent(&mut self) {
        for renewal in &mut self.0 {
            renewal.precedes_repair = true;
        }
    }

    /// Counts a vote for the renewal that has sent the command `id`. If that completes its quorum,
    /// removes it with all older ones, and returns what it has got.
    pub(crate) fn on_vote(&mut self, id: CommandId, vote: &VoteState) -> Option<Grant> {
        let pending = VoteState::Pending(id);
        let position = self.0.iter().position(|it| it.votes.contains(&pending))?;
        let renewal = self.0.get_mut(position)?;
        let awaited = renewal.votes.iter_mut().find(|it| **it == pending)?;
        awaited.clone_from(vote);

        let grant = Grant {
            started: renewal.started,
            ttl: quorum_ttl(renewal.votes.iter())?,
            precedes_repair: renewal.precedes_repair,
        };
        self.0.drain(..=position);
        Some(grant)
    }

    /// Removes the renewals that cannot get a quorum any more.
    pub(crate) fn remove_failed(&mut self, extensions: &Extensions) {
        let is_awaited = |vote: &&VoteState| match vote {
            VoteState::Pending(id) => extensions.find(*id).is_some(),
            _ => false,
        };

        self.0.retain(|LateRenewal { votes, .. }| {
            let yes = votes.iter().filter(|vote| vote.is_yes()).count();
            let awaited = votes.iter().filter(is_awaited).count();
            awaited > 0 && yes + awaited >= quorum(votes.len())
        });
    }

    /// Removes the renewals that an extension to `ttl` would cut short.
    pub(crate) fn remove_longer_than(&mut self, ttl: Ttl) {
        self.0.retain(|renewal| renewal.requested_ttl <= ttl);
    }

    /// Counts the renewals before the one that was `started` then. Returns 0 unless that one is the
    /// newest here.
    pub(crate) fn count_before(&self, started: Instant) -> usize {
        match self.0.split_last() {
            Some((newest, older)) if newest.started == started => older.len(),
            Some(_) | None => 0,
        }
    }
}
