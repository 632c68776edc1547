//! The kinds of nodes, with the state that only one kind has.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::pipeline::{Entry, Topology};
use super::sentinel::{Evidence, SentinelState};
use super::shard::ShardState;

/// How a node finds its server. The kind of a node never changes.
pub(crate) enum NodeKind<S> {
    /// The user keeps the one connection alive. It is never tested or replaced.
    Unmanaged,
    /// A server with a known address.
    Standalone,
    /// The primary that sentinels name.
    Sentinel(Box<SentinelState<S>>),
    /// One primary of a cluster.
    Shard(Box<ShardState<S>>),
}

impl<S> NodeKind<S> {
    pub(crate) fn sentinel() -> Self {
        Self::Sentinel(Box::new(SentinelState::new()))
    }

    /// Makes the kind of a primary. `last_id` is the id of the last request to its cluster.
    pub(crate) fn shard(last_id: Arc<AtomicU64>) -> Self {
        Self::Shard(Box::new(ShardState::new(last_id)))
    }

    /// Returns whether the machine opens and replaces the connections.
    pub(super) const fn is_managed(&self) -> bool {
        !matches!(self, Self::Unmanaged)
    }

    pub(super) const fn topology(&self) -> Topology {
        match self {
            Self::Unmanaged | Self::Standalone => Topology::Standalone,
            Self::Sentinel(_) => Topology::Sentinel,
            Self::Shard(_) => Topology::Cluster,
        }
    }

    /// Counts the requests that are held or rerouted.
    #[inline]
    pub(super) fn count_entries(&self) -> usize {
        match self {
            Self::Unmanaged | Self::Standalone => 0,
            Self::Sentinel(sentinel) => sentinel.evidence().entries().len(),
            Self::Shard(shard) => shard.entries().len(),
        }
    }

    /// Returns the requests whose replies wait for evidence.
    pub(super) fn held(&self) -> impl Iterator<Item = &Entry<S>> {
        self.evidence().into_iter().flat_map(Evidence::entries)
    }

    /// Returns the requests that are on their way to another primary.
    pub(super) fn rerouted(&self) -> impl Iterator<Item = &Entry<S>> {
        self.as_shard().into_iter().flat_map(ShardState::entries)
    }

    pub(super) fn evidence(&self) -> Option<&Evidence<S>> {
        self.as_sentinel().map(SentinelState::evidence)
    }

    pub(super) fn as_sentinel(&self) -> Option<&SentinelState<S>> {
        match self {
            Self::Sentinel(sentinel) => Some(sentinel),
            _ => None,
        }
    }

    fn as_shard(&self) -> Option<&ShardState<S>> {
        match self {
            Self::Shard(shard) => Some(shard),
            _ => None,
        }
    }
}
