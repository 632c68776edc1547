//! Reads who holds a lease, for programs that show it.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use redlock_driver::{Cause, CauseKind, Fault, cooperative};

use crate::api::{KeyValue, LeaseTimeToLiveRequest, RangeRequest};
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
    /// The time until the key expires, in whole seconds. `None` if it never does, so it is not the key of a lease.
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

    async fn read_key(&self, resource: &str, limit: Duration) -> Result<Option<HeldKey>, Cause> {
        let (range, end) = (
            RangeRequest::of(resource.as_bytes()),
            self.cluster.after(limit),
        );
        let mut reads = 0;
        while let Some(key) = self
            .cluster
            .call(&range, end)
            .await
            .map_err(|error| error.cause)?
            .kvs
            .pop()
        {
            if key.lease == 0 {
                return Ok(Some(HeldKey {
                    value: key.value,
                    expires_in: None,
                }));
            }
            let time = LeaseTimeToLiveRequest { id: key.lease };
            let left = self
                .cluster
                .call(&time, end)
                .await
                .map_err(|error| error.cause)?
                .ttl;
            reads += 1;
            // Negative if that etcd lease has ended since. An extension ends it too, and the key stays.
            if left >= 0 || reads == MOST_READS {
                let left = Duration::from_secs(u64::try_from(left).unwrap_or(0));
                return Ok(Some(HeldKey {
                    value: key.value,
                    expires_in: Some(left),
                }));
            }
        }
        Ok(None)
    }

    /// Lists one page of the keys that begin with `prefix` and expire, without the places of waiters.
    #[doc(hidden)]
    pub async fn list(
        &self,
        prefix: &str,
        from: Option<&[u8]>,
        limit: Duration,
    ) -> Result<KeyPage, Cause> {
        let mut range = RangeRequest::with_prefix(prefix, PAGE);
        range.key = from.map_or(range.key, <[u8]>::to_vec);
        let reply = self
            .cluster
            .call(&range, self.cluster.after(limit))
            .await
            .map_err(|error| error.cause)?;
        let next = reply
            .kvs
            .last()
            .filter(|_| reply.more)
            .map(|last| [&last.key[..], &[0]].concat());
        let with_lease = reply.kvs.iter().filter(|found| found.lease != 0);
        let mut keys: Vec<_> = with_lease.map(|found| found.key.clone()).collect();
        if keys.is_empty() {
            // etcd 3.7 reports no lease in a range of keys only. With their values, a page could have gigabytes.
            keys = self.find_expiring(&reply.kvs, limit).await?;
        }
        keys.retain(|key| !is_place(key));
        Ok(KeyPage { keys, next })
    }

    /// Returns those of these consecutive keys that have a lease, in order. Asks whether any of them has one, and then
    /// the same for each half. Waits for each reply for at most `limit`.
    async fn find_expiring(
        &self,
        keys: &[KeyValue],
        limit: Duration,
    ) -> Result<Vec<Vec<u8>>, Cause> {
        let (mut parts, mut expiring) = (vec![keys], Vec::new());
        while !parts.is_empty() {
            let asked = parts.split_off(parts.len().saturating_sub(QUESTIONS_AT_ONCE));
            let replies =
                try_join_all(asked.iter().map(|part| self.has_lease(part, limit))).await?;
            for (part, has_lease) in asked.into_iter().zip(replies) {
                match part {
                    _ if !has_lease => {}
                    [only] => expiring.push(only.key.clone()),
                    _ => parts.extend(part.chunks(part.len().div_ceil(2))),
                }
            }
        }
        expiring.sort_unstable();
        Ok(expiring)
    }

    async fn has_lease(&self, keys: &[KeyValue], limit: Duration) -> Result<bool, Cause> {
        let Some((first, last)) = keys.first().zip(keys.last()) else {
            return Ok(false);
        };
        let (question, end) = (
            transaction::none_expires(&first.key, &last.key),
            self.cluster.after(limit),
        );
        let reply = self
            .cluster
            .change(&question, &mut Tries::default(), end)
            .await;
        reply
            .map(|reply| !reply.succeeded)
            .map_err(|error| error.cause)
    }

    /// Deletes the key if it has this value, and returns whether it had. Its etcd lease stays, because it may have
    /// further keys, which their holder still uses.
    #[doc(hidden)]
    pub async fn delete(
        &self,
        resource: &str,
        value: &[u8],
        limit: Duration,
    ) -> Result<bool, Fault> {
        let (delete, mut tries) = (
            transaction::delete([resource.as_bytes()], value),
            Tries::default(),
        );
        match self
            .cluster
            .change(&delete, &mut tries, self.cluster.after(limit))
            .await
        {
            Ok(reply) if reply.succeeded || !tries.may_be_executed() => Ok(reply.succeeded),
            // Another try may have deleted the key.
            Ok(_) => Err(Fault::Unknown(Cause::new(CauseKind::Disconnected))),
            Err(error) => Err(tries.into_fault(error.cause)),
        }
    }
}

/// How often a key is read whose etcd lease ends each time. After that its time left counts as zero.
const MOST_READS: usize = 5;

/// How many keys one request lists.
const PAGE: i64 = 2_000;

/// For how many parts of a page etcd is asked at the same time whether they have a lease.
const QUESTIONS_AT_ONCE: usize = 32;

impl fmt::Debug for KeyReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyReader").finish_non_exhaustive()
    }
}
