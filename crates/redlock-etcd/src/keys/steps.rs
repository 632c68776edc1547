//! The steps of a lease on its key: acquire, extend and release.
//!
//! Each acquire and each extension gives the key an etcd lease of its own, which is never kept alive. etcd grants a lease by
//! consensus, so its time begins after the command was sent, and a change of the leader can only make it longer. Keep-alives
//! do not go through consensus: a leader that was deposed without noticing may reply to them, or end a lease that was kept
//! alive elsewhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use redlock_driver::{Cause, CauseKind, DelayedRelease, Instant, Runtime as _, Ttl};

use super::extensions::Extension;
use super::transaction::{self, Condition};
use crate::api::{
    KeyValue, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, ResponseHeader, TxnRequest, TxnResponse,
};
use crate::cluster::{CallError, Cluster, Tries};

/// The keys of all leases in one cluster.
pub(crate) struct Keys {
    cluster: Arc<Cluster>,
    /// The highest revision that was replied.
    revision: AtomicI64,
}

impl Keys {
    pub(crate) const fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, revision: AtomicI64::new(0) }
    }

    /// Sets the key if there is none. Returns the revision at which it was created, or `None` if the key is taken.
    ///
    /// The caller's place in the line is deleted in the same step, so the next waiter gets ready without another write.
    pub(crate) async fn acquire(
        &self,
        key: &[u8],
        value: &[u8],
        ttl: Ttl,
        place: Option<&str>,
        tries: &mut Tries,
        end: Instant,
    ) -> Result<Option<i64>, CallError> {
        let lease = self.grant(ttl, end).await?;
        let created = self.create(key, value, lease, place, tries, end).await;
        if !matches!(created, Ok(Some(_))) {
            // If the transaction is still on its way, it will find no lease and change nothing.
            self.revoke(lease);
        }
        created
    }

    /// Does the same with a lease that is granted already.
    pub(crate) async fn create(
        &self,
        key: &[u8],
        value: &[u8],
        lease: i64,
        place: Option<&str>,
        tries: &mut Tries,
        end: Instant,
    ) -> Result<Option<i64>, CallError> {
        let mut put = transaction::put(&Condition::Free, key, value, lease);
        put.success.extend(place.map(transaction::also_delete));
        let reply = self.change(&put, tries, end).await?;
        if reply.succeeded {
            return Ok(Some(revision(reply.header)));
        }
        // The transaction may have been executed before, when it was sent to another member.
        Ok(transaction::found(reply).filter(|found| found.lease == lease).map(|found| found.create_revision))
    }

    /// Gives the key a new lease if it has this value.
    pub(crate) async fn extend(
        &self,
        key: &[u8],
        value: &[u8],
        extension: &Extension,
        tries: &mut Tries,
        end: Instant,
    ) -> Result<bool, CallError> {
        while let Some(old) = self.read(key, end).await?.filter(|old| old.value == value) {
            // The ttl is taken after the read. If a later extension has written `old`, the new lease begins later than
            // that one's, and is not shorter.
            if self.replace(key, &old, value, extension.ttl(), tries, end).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives the key the replacement and the time that is left, if it has this value. Returns whether it is released.
    pub(super) async fn release_later(
        &self,
        key: &[u8],
        value: &[u8],
        (release, replacement): (DelayedRelease, &[u8]),
        tries: &mut Tries,
        end: Instant,
    ) -> Result<bool, CallError> {
        while let Some(old) = self.read(key, end).await? {
            if old.value != value {
                return Ok(old.value == replacement);
            }
            let Some(ttl) = release.ttl(self.cluster.runtime().now()) else {
                return self.delete(key, value, tries, end).await;
            };
            if self.replace(key, &old, replacement, ttl, tries, end).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives the key this value and a new lease. Returns false if it has changed since `old` was read.
    ///
    /// The transaction names the revision that it replaces. If it compared the value, a transaction that was delayed could
    /// follow that of a later extension, and give the key back to the older lease, which ends first.
    async fn replace(
        &self,
        key: &[u8],
        old: &KeyValue,
        value: &[u8],
        ttl: Ttl,
        tries: &mut Tries,
        end: Instant,
    ) -> Result<bool, CallError> {
        let lease = self.grant(ttl, end).await?;
        let put = transaction::put(&Condition::ChangedAt(old.mod_revision), key, value, lease);
        // Only a reply shows which lease the key has. Revoking that one would delete the key, so after an error both stay.
        let reply = self.change(&put, tries, end).await?;
        let replaced = reply.succeeded || transaction::found(reply).is_some_and(|found| found.lease == lease);
        self.revoke(if replaced { old.lease } else { lease });
        Ok(replaced)
    }

    /// Deletes the key if it has this value.
    pub(super) async fn delete(
        &self,
        key: &[u8],
        value: &[u8],
        tries: &mut Tries,
        end: Instant,
    ) -> Result<bool, CallError> {
        let delete = transaction::delete(&Condition::Value(value), key);
        let reply = match self.cluster.change(&delete, tries, end).await {
            Err(error) if error.says("database space exceeded") => {
                return self.end_lease(key, value, tries, end).await;
            }
            reply => reply?,
        };
        let deleted = reply.succeeded;
        if let Some(KeyValue { lease, .. }) = transaction::found(reply) {
            self.revoke(lease);
        }
        Ok(deleted)
    }

    /// Deletes the key by ending its lease. A full database refuses transactions, also those that only delete. It refuses all
    /// extensions too, so the key cannot get another lease meanwhile.
    async fn end_lease(
        &self,
        key: &[u8],
        value: &[u8],
        tries: &mut Tries,
        end: Instant,
    ) -> Result<bool, CallError> {
        let Some(ours) = self.read(key, end).await?.filter(|found| found.value == value) else {
            return Ok(false);
        };
        self.cluster.change(&LeaseRevokeRequest { id: ours.lease }, tries, end).await?;
        Ok(true)
    }

    pub(crate) async fn read(&self, key: &[u8], end: Instant) -> Result<Option<KeyValue>, CallError> {
        let before = self.revision.load(Ordering::Acquire);
        let reply = self.cluster.call(&RangeRequest::of(key), end).await?;
        self.check_revision(before, reply.header)?;
        Ok(reply.kvs.into_iter().next())
    }

    /// Grants a lease. If this fails, no key can have it.
    pub(crate) async fn grant(&self, ttl: Ttl, end: Instant) -> Result<i64, CallError> {
        // Chosen here, so that the request can be repeated. 63 random bits are unique.
        let random = getrandom::u64().map_err(|_| {
            CallError::last(Cause::with_detail(
                CauseKind::Closed,
                "the operating system has no random numbers",
            ))
        })?;
        let id = i64::try_from(random >> 1).unwrap_or(i64::MAX).max(1);
        // Whole seconds, rounded up.
        let ttl = i64::try_from(ttl.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX);
        match self.cluster.call(&LeaseGrantRequest { ttl, id }, end).await {
            Ok(_) => Ok(id),
            // The same request was executed before.
            Err(error) if error.says("lease already exists") => Ok(id),
            Err(error) => {
                self.revoke(id);
                Err(error)
            }
        }
    }

    /// Executes a transaction.
    async fn change(
        &self,
        transaction: &TxnRequest,
        tries: &mut Tries,
        end: Instant,
    ) -> Result<TxnResponse, CallError> {
        let before = self.revision.load(Ordering::Acquire);
        let reply = self.cluster.change(transaction, tries, end).await?;
        self.check_revision(before, reply.header)?;
        Ok(reply)
    }

    /// Fails if the database has a lower revision than before the request. Then it was restored from a backup, and a lease
    /// would get a fencing token that was given out before.
    fn check_revision(&self, before: i64, header: Option<ResponseHeader>) -> Result<(), CallError> {
        let now = revision(header);
        if now < before {
            let detail = format!(
                "the revision of etcd went back from {before} to {now}: restore backups with --bump-revision"
            );
            return Err(CallError::last(Cause::with_detail(CauseKind::UnexpectedReply, detail)));
        }
        self.revision.fetch_max(now, Ordering::AcqRel);
        Ok(())
    }

    /// Ends an etcd lease in the background. A lease that is not revoked expires.
    fn revoke(&self, id: i64) {
        let cluster = Arc::clone(&self.cluster);
        let end = cluster.runtime().now().saturating_add(REVOKE_TIMEOUT);
        // This fails only if the runtime stops.
        let _ = self.cluster.runtime().spawn(async move {
            let _ = cluster.change(&LeaseRevokeRequest { id }, &mut Tries::default(), end).await;
        });
    }
}

/// Returns the revision of the whole database, after the request.
fn revision(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
#[path = "steps_tests.rs"]
mod tests;
