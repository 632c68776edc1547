//! Says how certain a node is that sentinels have been replacing its primary.

/// What a node knows of a failover. A later variant is more certain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailoverSign {
    None,
    /// The replicas have not confirmed a reply in time. An overloaded primary causes that too.
    Suspected,
    /// The sentinels report a failover, or the primary has become a replica.
    Reported,
}
