//! Reads who holds a lease, for programs that show it.

use std::fmt;
use std::time::Duration;

use redlock_driver::{Cause, Runtime as _};

use crate::api::{LeaseTimeToLiveRequest, RangeRequest};
use crate::cluster::Cluster;

/// Reads the keys of leases. Made by [`EtcdNode::reader`](crate::EtcdNode::reader).
pub struct KeyReader {
    cluster: Cluster,
}

/// The key of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldKey {
    /// The value, which is the token of the holder.
    pub value: Vec<u8>,
    /// The time until the key expires, in whole seconds. `None` if it never does, so it is not the key of a lease.
    pub expires_in: Option<Duration>,
}

impl KeyReader {
    pub(crate) const fn new(cluster: Cluster) -> Self {
        Self { cluster }
    }

    /// Reads the key of `resource`. Returns `None` if there is none. Takes at most `limit`.
    ///
    /// # Errors
    /// Why no member has replied.
    pub async fn read(&self, resource: &str, limit: Duration) -> Result<Option<HeldKey>, Cause> {
        let end = self.cluster.runtime().now().saturating_add(limit);
        let range = RangeRequest { key: resource.as_bytes().to_vec() };
        let reply = self.cluster.call(&range, end).await.map_err(|error| error.cause)?;
        let Some(key) = reply.kvs.into_iter().next() else { return Ok(None) };
        if key.lease == 0 {
            return Ok(Some(HeldKey { value: key.value, expires_in: None }));
        }
        let time = LeaseTimeToLiveRequest { id: key.lease };
        let left = self.cluster.call(&time, end).await.map_err(|error| error.cause)?.ttl;
        // Negative if the lease has ended since.
        let left = u64::try_from(left).ok().map(Duration::from_secs);
        Ok(left.map(|left| HeldKey { value: key.value, expires_in: Some(left) }))
    }
}

impl fmt::Debug for KeyReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyReader").finish_non_exhaustive()
    }
}
