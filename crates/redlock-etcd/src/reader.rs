//! Reads who holds a lease, for programs that show it.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use redlock_driver::{Cause, CauseKind, Fault, Instant, cooperative};

use crate::api::{KeepsKeys, KeyValue, LeaseTimeToLiveRequest, RangeRequest};
use crate::cluster::{Cluster, Tries};
use crate::keys::transaction;
use crate::line::is_place;

/// Reads the keys of leases. Made by [`EtcdNode::reader`](crate::EtcdNode::reader).
pub struct KeyReader {
    cluster: Cluster,
}

/// The key of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldKey {
    /// The value: the token of the holder, and with a label its details.
    pub value: Vec<u8>,
    /// The time until the key expires, in whole seconds. `None` if it never does, so it is not the
    /// key of a lease.
    pub expires_in: Option<Duration>,
}

/// A part of a list of keys.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KeyPage {
    /// The names, in order. There may be none although pages follow.
    pub keys: Vec<Vec<u8>>,
    /// Where the next page begins, if there is one.
    pub next: Option<Vec<u8>>,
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
        cooperative(pin!(self.read_key(resource, limit))).await
    }

    async fn call<C: KeepsKeys>(&self, request: &C, end: Instant) -> Result<C::Reply, Cause> {
        let reply = self.cluster.call(request, end).await;
        reply.map_err(|error| error.cause)
    }

    /// Reads a key, and then the time that its etcd lease has left.
    async fn read_key(&self, resource: &str, limit: Duration) -> Result<Option<HeldKey>, Cause> {
        let range = RangeRequest::of(resource.as_bytes());
        let end = self.cluster.after(limit);

        let mut reads = 0;
        while let Some(key) = self.call(&range, end).await?.kvs.pop() {
            // A key without an etcd lease never expires.
            if key.lease == 0 {
                return Ok(Some(HeldKey {
                    value: key.value,
                    expires_in: None,
                }));
            }

            let time = LeaseTimeToLiveRequest { id: key.lease };
            let left = self.call(&time, end).await?.ttl;
            reads += 1;

            // The time is negative if that etcd lease has ended since. An extension ends it too and
            // keeps the key, which is therefore read again.
            if left >= 0 || reads == MAX_READS {
                let left = Duration::from_secs(u64::try_from(left).unwrap_or(0));
                return Ok(Some(HeldKey {
                    value: key.value,
                    expires_in: Some(left),
                }));
            }
        }

        Ok(None)
    }

    /// Lists one page of the keys that begin with `prefix` and expire, without the places of
    /// waiters. `from` is the [`KeyPage::next`] of the page before. Waits for each reply for at
    /// most `limit`.
    #[doc(hidden)]
    pub async fn list(
        &self,
        prefix: &str,
        from: Option<&[u8]>,
        limit: Duration,
    ) -> Result<KeyPage, Cause> {
        let mut range = RangeRequest::with_prefix(prefix, MAX_PAGE_KEYS);
        if let Some(from) = from {
            range.key = from.to_vec();
        }
        let reply = self.call(&range, self.cluster.after(limit)).await?;

        let next = match reply.kvs.last() {
            // Appending a zero byte gives the smallest key after the last one.
            Some(last) if reply.more => Some([&last.key[..], &[0]].concat()),
            _ => None,
        };

        let with_lease = reply.kvs.iter().filter(|found| found.lease != 0);
        let mut keys: Vec<_> = with_lease.map(|found| found.key.clone()).collect();
        if keys.is_empty() {
            // Either no key has an etcd lease, or this is etcd 3.7, which reports no leases if
            // values are not read. With its values a page could have gigabytes, so etcd is asked
            // separately which keys have a lease.
            keys = self.find_expiring(&reply.kvs, limit).await?;
        }

        keys.retain(|key| !is_place(key));
        Ok(KeyPage { keys, next })
    }

    /// Returns those of these consecutive keys that have a lease, in order. Asks whether any of
    /// them has one, and then the same for each half. Waits for each reply for at most `limit`.
    async fn find_expiring(
        &self,
        keys: &[KeyValue],
        limit: Duration,
    ) -> Result<Vec<Vec<u8>>, Cause> {
        let mut parts = vec![keys];
        let mut expiring = Vec::new();

        while !parts.is_empty() {
            let asked = parts.split_off(parts.len().saturating_sub(MAX_CONCURRENT_REQUESTS));
            let replies =
                try_join_all(asked.iter().map(|part| self.has_lease(part, limit))).await?;

            for (part, has_lease) in asked.into_iter().zip(replies) {
                if !has_lease {
                    continue;
                }

                match part {
                    [only] => expiring.push(only.key.clone()),
                    _ => parts.extend(part.chunks(part.len().div_ceil(2))),
                }
            }
        }

        expiring.sort_unstable();
        Ok(expiring)
    }

    /// Asks whether any of these consecutive keys has an etcd lease.
    async fn has_lease(&self, keys: &[KeyValue], limit: Duration) -> Result<bool, Cause> {
        let Some((first, last)) = keys.first().zip(keys.last()) else {
            return Ok(false);
        };

        // This transaction writes nothing. It succeeds if no key in the range has a lease.
        let question = transaction::none_expires(&first.key, &last.key);
        let end = self.cluster.after(limit);
        let reply = self
            .cluster
            .change(&question, &mut Tries::default(), end)
            .await;

        reply
            .map(|reply| !reply.succeeded)
            .map_err(|error| error.cause)
    }

    /// Deletes the key if it has this value, and returns whether it had. Its etcd lease stays,
    /// because it may have further keys, which their holder still uses.
    #[doc(hidden)]
    pub async fn delete(
        &self,
        resource: &str,
        value: &[u8],
        limit: Duration,
    ) -> Result<bool, Fault> {
        let delete = transaction::delete([resource.as_bytes()], value);
        let mut tries = Tries::default();
        let end = self.cluster.after(limit);

        match self.cluster.change(&delete, &mut tries, end).await {
            Ok(reply) if reply.succeeded => Ok(true),
            // Another try may have deleted the key.
            Ok(_) if tries.may_be_executed() => {
                Err(Fault::Unknown(Cause::new(CauseKind::Disconnected)))
            }
            Ok(_) => Ok(false),
            Err(error) => Err(tries.into_fault(error.cause)),
        }
    }
}

/// How often a key is read whose etcd lease ends each time. After that its time left counts as
/// zero.
const MAX_READS: usize = 5;

/// How many keys one request lists.
const MAX_PAGE_KEYS: i64 = 2_000;

/// For how many parts of a page etcd is asked at the same time whether they have a lease.
const MAX_CONCURRENT_REQUESTS: usize = 32;

impl fmt::Debug for KeyReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyReader").finish_non_exhaustive()
    }
}
