//! The steps of a lease on its keys: acquire, extend and release.
//!
//! Each acquire and each extension gives the keys a new etcd lease, which is never kept alive. etcd
//! grants a lease by consensus, so its time begins after the command was sent, and a change of the
//! leader can only make it longer. Keep-alives do not go through consensus: a leader that was
//! deposed without noticing may reply to them, or end a lease that was kept alive elsewhere.
//!
//! Keys that were acquired together share that etcd lease, and revoking it deletes all of them. So
//! each later step must name them all, as the commands of a lease do.
//!
//! `tries` records whether one of the writes of a step may have been executed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use redlock_driver::{Cause, CauseKind, DelayedRelease, Runtime as _, Ttl};
use tokio::sync::watch;

use super::extensions::Extension;
use super::transaction::{self, Condition};
use crate::api::{
    KeyValue, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, ResponseHeader, TxnRequest,
    TxnResponse,
};
use crate::cluster::{CallError, Cluster, Deadline, Tries};

/// The keys of all leases in one cluster.
pub(crate) struct Keys {
    cluster: Arc<Cluster>,
    /// The highest revision that was replied.
    revision: AtomicI64,
    /// Has one receiver for each etcd lease that is being revoked.
    revoking: watch::Sender<()>,
}

/// The result of an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acquired {
    /// The keys were created at this revision.
    At(i64),
    /// The key with this index is taken.
    Taken(usize),
}

/// Which keys a release has found with its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Released {
    All,
    /// The others were lost, because a release that finds all keys changes them in one step.
    Part,
    Nothing,
}

impl Keys {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            revision: AtomicI64::new(0),
            revoking: watch::Sender::default(),
        }
    }

    /// Sets the keys if all are free.
    ///
    /// The caller's place in the line is deleted in the same step, so the next waiter gets ready
    /// without another write.
    pub(crate) async fn acquire(
        &self,
        keys: &[Arc<str>],
        value: &[u8],
        ttl: Ttl,
        place: Option<&str>,
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<Acquired, CallError> {
        let lease = self.grant(ttl, deadline).await?;
        let created = self
            .create(keys, value, lease, place, tries, deadline)
            .await;
        if !matches!(created, Ok(Acquired::At(_))) {
            // If the transaction is still on its way, it will find no lease and change nothing.
            self.revoke(lease);
        }
        created
    }

    /// Sets the keys if all are free, with an etcd lease that is granted already. Deletes `place`,
    /// the caller's key in the waiting line, in the same step.
    pub(crate) async fn create(
        &self,
        keys: &[Arc<str>],
        value: &[u8],
        lease: i64,
        place: Option<&str>,
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<Acquired, CallError> {
        let mut put = transaction::put(
            keys.iter().map(|key| (key.as_bytes(), Condition::Free)),
            value,
            lease,
        );
        put.success.extend(place.map(transaction::also_delete));

        let reply = self.change(&put, tries, deadline).await?;
        if reply.succeeded {
            return Ok(Acquired::At(revision(reply.header)));
        }

        // The transaction may have been executed before, when it was sent to another member.
        let (ours, others): (Vec<_>, Vec<_>) = transaction::found(reply)
            .into_iter()
            .partition(|found| found.lease == lease);
        if let Some(first) = ours.first()
            && ours.len() == keys.len()
        {
            return Ok(Acquired::At(first.create_revision));
        }

        let taken = others.first().map_or(0, |other| index(keys, other));
        Ok(Acquired::Taken(taken))
    }

    /// Gives the keys a new lease if all have this value. Starts over if one changes between the
    /// read and the write, unless it is overdue. Returns false if a key lacks the value, so that
    /// our lease is lost.
    pub(crate) async fn extend(
        &self,
        keys: &[Arc<str>],
        value: &[u8],
        extension: &Extension,
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<bool, CallError> {
        loop {
            // On a slow disk a read takes as long as a write, and three in a row may not fit into
            // the timeout.
            let demand = extension.demand();
            let (read, granted) = tokio::join!(
                self.read_own(keys, value, deadline),
                self.grant(demand.ttl, deadline)
            );
            let Ok(Some(old)) = read else {
                if let Ok(unused) = granted {
                    self.revoke(unused);
                }
                return read.map(|_| false);
            };
            let lease = granted?;

            // An extension that has begun after the grant may have written `old`. Even with the same
            // ttl, its caller counts on more time than this etcd lease has left.
            if !extension.begin_write(demand) {
                self.revoke(lease);
            } else if self.replace(&old, value, lease, tries, deadline).await? {
                return Ok(true);
            }

            // Later extensions could overtake this one again and again.
            if self.cluster.runtime().now() >= deadline.due {
                return Err(CallError::timeout());
            }
        }
    }

    /// Returns the keys if all have this value.
    async fn read_own(
        &self,
        keys: &[Arc<str>],
        value: &[u8],
        deadline: Deadline,
    ) -> Result<Option<Vec<KeyValue>>, CallError> {
        let mut found = self.read_all(keys, deadline).await?;
        found.retain(|key| key.value == value);
        Ok((found.len() == keys.len()).then_some(found))
    }

    /// Releases a lease whose keys must stay for a minimum time. Each key with this value gets
    /// `replacement`, and expires at the end of that time. Starts over if one changes between the
    /// read and the write.
    pub(super) async fn release_later(
        &self,
        keys: &[Arc<str>],
        value: &[u8],
        release: DelayedRelease,
        replacement: &[u8],
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<Released, CallError> {
        loop {
            let mut old = self.read_all(keys, deadline).await?;

            // Keys with the replacement were released by an earlier try.
            let replaced = old.iter().filter(|old| old.value == replacement).count();
            old.retain(|old| old.value == value);
            let released = Released::of(replaced + old.len(), keys.len());
            if old.is_empty() {
                return Ok(released);
            }

            let Some(ttl) = release.ttl(self.cluster.runtime().now()) else {
                // The minimum time is over.
                return self.delete(keys, value, tries, deadline).await;
            };
            let lease = self.grant(ttl, deadline).await?;
            if self
                .replace(&old, replacement, lease, tries, deadline)
                .await?
            {
                return Ok(released);
            }
        }
    }

    /// Gives the keys this value and this lease. Returns false if one has changed since `old` was
    /// read.
    ///
    /// The transaction names the revisions that it replaces. If it compared the value, a
    /// transaction that was delayed could follow that of a later extension, and give the keys back
    /// to the older lease, which ends first.
    async fn replace(
        &self,
        old: &[KeyValue],
        value: &[u8],
        lease: i64,
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<bool, CallError> {
        let unchanged = old
            .iter()
            .map(|old| (&*old.key, Condition::ChangedAt(old.mod_revision)));
        let put = transaction::put(unchanged, value, lease);

        // Only a reply shows which lease the keys have. Revoking that one would delete them, so
        // after an error both stay.
        let reply = self.change(&put, tries, deadline).await?;
        let replaced = if reply.succeeded {
            old.len()
        } else {
            // A copy of the transaction may have been executed before, through another member.
            transaction::found(reply)
                .iter()
                .filter(|found| found.lease == lease)
                .count()
        };

        // Revoke the etcd lease that the keys do not have: the new one, or the old one.
        if replaced == 0 {
            self.revoke(lease);
        } else {
            self.revoke_leases_of(old);
        }

        Ok(replaced == old.len())
    }

    /// Deletes each key that has this value. If some lack it, the others take a further
    /// transaction.
    pub(super) async fn delete(
        &self,
        keys: &[Arc<str>],
        value: &[u8],
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<Released, CallError> {
        let mut delete = transaction::delete(keys.iter().map(|key| key.as_bytes()), value);

        loop {
            // Unlike `self.change`, this does not check the revision. A delete gives out no fencing
            // token, so it is safe after the restore of a backup too.
            let reply = match self.cluster.change(&delete, tries, deadline).await {
                Err(error) if error.says("database space exceeded") => {
                    return self.end_lease(keys, value, tries, deadline).await;
                }
                reply => reply?,
            };

            // The reply has the keys that were deleted, or else the keys as they are.
            let is_deleted = reply.succeeded;
            let mut ours = transaction::found(reply);
            ours.retain(|found| found.value == value);
            if is_deleted || ours.is_empty() {
                self.revoke_leases_of(&ours);
                return Ok(Released::of(ours.len(), keys.len()));
            }

            delete = transaction::delete(ours.iter().map(|found| &*found.key), value);
        }
    }

    /// Deletes the keys by ending their lease. A full database refuses transactions, also those
    /// that only read or delete. It refuses all extensions too, so the keys cannot get another
    /// lease meanwhile.
    async fn end_lease(
        &self,
        keys: &[Arc<str>],
        value: &[u8],
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<Released, CallError> {
        let found =
            try_join_all(keys.iter().map(|key| self.read(key.as_bytes(), deadline))).await?;
        let ours: Vec<_> = found
            .into_iter()
            .flatten()
            .filter(|found| found.value == value)
            .collect();

        for id in leases(&ours) {
            self.cluster
                .change(&LeaseRevokeRequest { id }, tries, deadline)
                .await?;
        }

        Ok(Released::of(ours.len(), keys.len()))
    }

    /// Returns the index of the first key that exists.
    pub(crate) async fn first_taken(
        &self,
        keys: &[Arc<str>],
        deadline: Deadline,
    ) -> Result<Option<usize>, CallError> {
        let existing = self.read_all(keys, deadline).await?;
        Ok(existing.first().map(|found| index(keys, found)))
    }

    /// Returns those of the keys that exist.
    pub(super) async fn read_all(
        &self,
        keys: &[Arc<str>],
        deadline: Deadline,
    ) -> Result<Vec<KeyValue>, CallError> {
        if let [key] = keys {
            return self
                .read(key.as_bytes(), deadline)
                .await
                .map(Vec::from_iter);
        }

        let read = transaction::read(keys.iter().map(|key| key.as_bytes()));
        self.change(&read, &mut Tries::default(), deadline)
            .await
            .map(transaction::found)
    }

    pub(crate) async fn read(
        &self,
        key: &[u8],
        deadline: Deadline,
    ) -> Result<Option<KeyValue>, CallError> {
        let before = self.revision.load(Ordering::Acquire);
        let reply = self.cluster.call(&RangeRequest::of(key), deadline).await?;
        self.check_revision(before, reply.header)?;
        Ok(reply.kvs.into_iter().next())
    }

    /// Grants a lease. If this fails, no key can have it.
    pub(crate) async fn grant(&self, ttl: Ttl, deadline: Deadline) -> Result<i64, CallError> {
        // Chosen here, so that the request can be repeated. 63 random bits are unique.
        let random = getrandom::u64().map_err(|_| {
            CallError::permanent(Cause::with_detail(
                CauseKind::Closed,
                "the operating system has no random numbers",
            ))
        })?;
        // For the id 0, etcd would choose one itself.
        let id = i64::try_from(random >> 1).unwrap_or(i64::MAX).max(1);

        // Whole seconds, rounded up.
        let ttl = i64::try_from(ttl.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX);

        let request = LeaseGrantRequest { ttl, id };
        let mut tries = Tries::default();
        match self.cluster.change(&request, &mut tries, deadline).await {
            Ok(_) => Ok(id),
            // The same request was executed before.
            Err(error) if error.says("lease already exists") => Ok(id),
            Err(error) => {
                if tries.may_be_executed() {
                    self.revoke(id);
                }
                Err(error)
            }
        }
    }

    /// Executes a transaction, and checks that the revision of the database has not gone back.
    async fn change(
        &self,
        transaction: &TxnRequest,
        tries: &mut Tries,
        deadline: Deadline,
    ) -> Result<TxnResponse, CallError> {
        let before = self.revision.load(Ordering::Acquire);
        let reply = self
            .cluster
            .change(transaction, tries, deadline)
            .await
            .map_err(name_the_limit)?;

        self.check_revision(before, reply.header)?;
        Ok(reply)
    }

    /// Fails if the database has a lower revision than before the request. Then it was restored
    /// from a backup, and a lease would get a fencing token that was given out before.
    fn check_revision(&self, before: i64, header: Option<ResponseHeader>) -> Result<(), CallError> {
        let now = revision(header);
        if now < before {
            let detail = format!(
                "the revision of etcd went back from {before} to {now}: restore backups with --bump-revision"
            );
            return Err(CallError::permanent(Cause::with_detail(
                CauseKind::UnexpectedReply,
                detail,
            )));
        }

        self.revision.fetch_max(now, Ordering::AcqRel);
        Ok(())
    }

    /// Resolves when no etcd lease is being revoked.
    pub(crate) async fn revoked(&self) {
        self.revoking.closed().await;
    }

    fn revoke_leases_of(&self, keys: &[KeyValue]) {
        for lease in leases(keys) {
            self.revoke(lease);
        }
    }

    /// Ends an etcd lease in the background. A lease that is not revoked expires.
    fn revoke(&self, id: i64) {
        let cluster = Arc::clone(&self.cluster);
        let revoking = self.revoking.subscribe();
        let deadline = cluster.in_background(REVOKE_TIMEOUT);

        // This fails only if the runtime stops.
        let _ = self.cluster.runtime().spawn(async move {
            let _ = cluster
                .change(&LeaseRevokeRequest { id }, &mut Tries::default(), deadline)
                .await;
            drop(revoking);
        });
    }
}

impl Released {
    const fn of(released: usize, keys: usize) -> Self {
        match released {
            0 => Self::Nothing,
            _ if released == keys => Self::All,
            _ => Self::Part,
        }
    }
}

/// Returns the index of a key that was read.
fn index(keys: &[Arc<str>], found: &KeyValue) -> usize {
    keys.iter()
        .position(|key| key.as_bytes() == found.key)
        .unwrap_or(0)
}

fn leases(keys: &[KeyValue]) -> BTreeSet<i64> {
    keys.iter().map(|key| key.lease).collect()
}

/// Explains that a transaction is too large for the settings of etcd.
fn name_the_limit(error: CallError) -> CallError {
    let detail = if error.says("too many operations") {
        "the lease has more resources than --max-txn-ops of etcd allows"
    } else if error.says("request is too large") || error.says("received message larger than max") {
        "the names of the resources are longer than --max-request-bytes of etcd allows"
    } else {
        return error;
    };
    CallError::permanent(Cause::with_detail(CauseKind::Server, detail))
}

/// Returns the revision of the whole database, after the request.
fn revision(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
#[path = "steps_tests.rs"]
mod tests;
