//! Keeps the callers that wait for a key in order, so that only the first of them asks for it.
//!
//! Each waiter has a key of its own, its *place*, and watches the place that was created last
//! before it. A place costs three writes, however long the wait is: its etcd lease is kept alive,
//! which needs no consensus. The line decides only who asks. If a place is lost or stays too long,
//! leases are as safe as without it.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use redlock_driver::{Instant, Runtime as _, Stream, Ttl};
use tokio::sync::watch::{Sender, channel};

use crate::api::{LeaseKeepAliveRequest, LeaseRevokeRequest, RangeRequest};
use crate::cluster::{CallError, Cluster, Deadline, Tries};
use crate::keys::{Acquired, Keys, REPEAT_FOR};
use crate::watch::watch;

/// The places of one transport.
pub(crate) struct Lines {
    cluster: Arc<Cluster>,
    keys: Arc<Keys>,
    /// By the key that they wait for.
    first: Mutex<BTreeMap<Arc<str>, First>>,
    /// Each lives as long as its place may exist.
    waiters: Mutex<Vec<Weak<Waiter>>>,
}

/// What the task of a place shares with [`Lines::left`].
struct Waiter {
    /// Identifies the runtime of the task.
    runtime: Box<dyn Any + Send + Sync>,
    /// The etcd lease of the place. It is stored before a place can have it.
    lease: Sender<Option<i64>>,
}

impl Waiter {
    fn is_on<T: Eq + 'static>(&self, runtime: &T) -> bool {
        self.runtime.downcast_ref() == Some(runtime)
    }
}

/// A place that is the first of its line.
struct First {
    lease: i64,
    /// A watch has reported the key as free since the last attempt, so the next one need not read
    /// it.
    is_free: bool,
}

/// What this transport knows about a key from its own place in the line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// It has no place, or others are ahead.
    NotFirst,
    First,
    /// It is the first, and a watch has reported the key as free.
    FirstAndFree,
}

impl Lines {
    pub(crate) fn new(cluster: Arc<Cluster>, keys: Arc<Keys>) -> Self {
        Self {
            cluster,
            keys,
            first: Mutex::default(),
            waiters: Mutex::default(),
        }
    }

    /// Takes a place until the stream is dropped. The stream says whether it is the first, and ends
    /// after any error.
    pub(crate) fn join(
        self: &Arc<Self>,
        key: &Arc<str>,
    ) -> impl Stream<Item = bool> + Send + use<> {
        let (is_first, changes) = channel(false);
        let lines = Arc::clone(self);
        let key = Arc::clone(key);
        let waiter = self.add_waiter();

        // Without a runtime the task is dropped, which ends the stream.
        let _ = self.cluster.runtime().spawn(async move {
            tokio::select! {
                biased;
                () = is_first.closed() => {}
                _ = lines.wait(&key, &is_first, &waiter.lease) => {}
            }

            // The stream ends at once, but `left` also waits until the place is deleted.
            drop(is_first);
            let Some(id) = *waiter.lease.borrow() else {
                return;
            };
            lines.forget(&key, id);
            let revoked = lines.revoke(id, lines.end()).await;
            drop(waiter);

            // After an outage, etcd's leader renews each lease, so the place would hold up the
            // line for its ttl. `left` does not wait for this.
            if revoked.is_err_and(|error| !error.is_final) {
                let _ = lines
                    .revoke(id, lines.cluster.in_background(REPEAT_FOR))
                    .await;
            }
        });

        stream::unfold(changes, |mut changes| async {
            changes.changed().await.ok()?;
            let is_first = *changes.borrow_and_update();
            Some((is_first, changes))
        })
    }

    /// Resolves when all waiters have left.
    pub(crate) async fn left(&self) {
        let waiters = self.waiters().clone();
        join_all(waiters.iter().map(|waiter| self.wait_until_left(waiter))).await;
    }

    /// Notes what a watch has reported.
    pub(crate) fn on_watched(&self, key: &str, is_free: bool) {
        if let Some(first) = self.first().get_mut(key) {
            first.is_free = is_free;
        }
    }

    /// Returns the first place in the line for a key, if this transport has it.
    pub(crate) fn first_place(&self, key: &str) -> Option<String> {
        Some(place(key, self.first().get(key)?.lease))
    }

    /// Finds out whether an acquire would be refused, without a write to etcd.
    ///
    /// If the key is free and others wait for it, they get a moment to take it. A race with them
    /// would cost the loser three writes. A refusal without that wait could be wrong, because they
    /// may have crashed.
    pub(crate) async fn check_taken(
        &self,
        key: &Arc<str>,
        end: Instant,
    ) -> Result<bool, CallError> {
        let turn = self.take_turn(key);
        if turn == Turn::FirstAndFree {
            // A watch has just reported the key as free, and no waiter is ahead. That saves the
            // read.
            return Ok(false);
        }

        let others_wait = async { turn == Turn::NotFirst && self.has_waiters(key, end).await };
        let (found, others_wait) =
            tokio::join!(self.keys.read(key.as_bytes(), end.into()), others_wait);
        let is_taken = found?.is_some();
        if is_taken || !others_wait {
            return Ok(is_taken);
        }

        let moment = MAX_YIELD.min(end.saturating_since(self.cluster.runtime().now()) / 3);
        let taken = watch(Arc::clone(&self.cluster), key.as_bytes().to_vec())
            .any(|value| ready(value.is_some()));
        Ok(self.cluster.until(self.cluster.after(moment), taken).await == Some(true))
    }

    /// Lists a waiter whose task is spawned here.
    fn add_waiter(&self) -> Arc<Waiter> {
        let waiter = Arc::new(Waiter {
            runtime: Box::new(self.cluster.runtime().here()),
            lease: Sender::new(None),
        });

        let mut waiters = self.waiters();
        waiters.retain(|waiter| waiter.strong_count() > 0);
        waiters.push(Arc::downgrade(&waiter));
        waiter
    }

    /// Resolves when the place of a waiter is deleted. If its task is on another runtime, that may
    /// be idle, so this deletes the place itself.
    async fn wait_until_left(&self, waiter: &Weak<Waiter>) {
        let Some(waiter) = waiter.upgrade() else {
            return;
        };
        let is_on_this_runtime = waiter.is_on(&self.cluster.runtime().here());
        let mut lease = waiter.lease.subscribe();
        drop(waiter);

        let id = *lease.borrow();
        if is_on_this_runtime {
            // The channel closes when the task ends.
            while lease.changed().await.is_ok() {}
        } else if let Some(id) = id {
            // After an error the place expires.
            let _ = self.revoke(id, self.end()).await;
        }
    }

    /// Returns whether this transport is the first, and uses up the report that the key is free.
    fn take_turn(&self, key: &str) -> Turn {
        let mut firsts = self.first();
        let Some(first) = firsts.get_mut(key) else {
            return Turn::NotFirst;
        };

        let was_free = mem::take(&mut first.is_free);
        if was_free {
            Turn::FirstAndFree
        } else {
            Turn::First
        }
    }

    /// Returns whether the line for a key has a place. An error counts as no.
    async fn has_waiters(&self, key: &str, end: Instant) -> bool {
        let reply = self.cluster.call(&places(key), end).await;
        reply.is_ok_and(|reply| !reply.kvs.is_empty())
    }

    /// Stays in the line, and returns only after an error. Stores the etcd lease in `lease` before
    /// a place can have it, so that the caller can revoke it after dropping this future. The result
    /// is always `None`: the `Option` is only there for `?`.
    async fn wait(
        &self,
        key: &Arc<str>,
        is_first: &Sender<bool>,
        lease: &Sender<Option<i64>>,
    ) -> Option<!> {
        // A user without the permission for the places is refused before the first write.
        self.cluster.call(&places(key), self.end()).await.ok()?;
        let ttl = Ttl::new(PLACE_TTL).ok()?;

        loop {
            let id = self.keys.grant(ttl, self.end()).await.ok()?;
            lease.send_replace(Some(id));

            tokio::select! {
                biased;
                expired = self.keep_alive(id) => expired.ok()?,
                failed = self.hold_place(key, id, is_first) => return failed,
            }

            // This process has stood still for the ttl of its place, and takes a new one.
            self.forget(key, id);
        }
    }

    /// Creates a place with this etcd lease, and reports when it has become the first. Returns only
    /// after an error. The result is always `None`: the `Option` is only there for `?`.
    async fn hold_place(&self, key: &Arc<str>, lease: i64, is_first: &Sender<bool>) -> Option<!> {
        let place = [place(key, lease).into()];
        let place_to_delete = None;
        let created = self
            .keys
            .create(
                &place,
                &[],
                lease,
                place_to_delete,
                &mut Tries::default(),
                self.end(),
            )
            .await;
        let Ok(Acquired::At(revision)) = created else {
            return None;
        };

        self.advance(key, revision, is_first).await.ok()?;

        let first = First {
            lease,
            is_free: false,
        };
        self.first().insert(Arc::clone(key), first);
        is_first.send_replace(true);
        pending().await
    }

    /// Resolves when all places are gone that were created before this revision.
    async fn advance(
        &self,
        key: &str,
        created: i64,
        is_first: &Sender<bool>,
    ) -> Result<(), CallError> {
        let last_before = places(key).created_before(created);
        while let Some(ahead) = self.cluster.call(&last_before, self.end()).await?.kvs.pop() {
            is_first.send_replace(false);

            let deleted = watch(Arc::clone(&self.cluster), ahead.key.clone())
                .any(|value| ready(value.is_none()));
            // `deleted` is false if the watch has ended early. Then only the reads go on.
            tokio::select! {
                true = deleted => {}
                read = self.read_until_deleted(&ahead.key) => read?,
            }
        }
        Ok(())
    }

    /// Stands in for a watch that has ended, or whose member is frozen.
    async fn read_until_deleted(&self, place: &[u8]) -> Result<(), CallError> {
        loop {
            self.pause().await;
            if self.keys.read(place, self.end()).await?.is_none() {
                return Ok(());
            }
        }
    }

    /// Keeps an etcd lease alive, and resolves if it has expired all the same.
    async fn keep_alive(&self, id: i64) -> Result<(), CallError> {
        let request = LeaseKeepAliveRequest { id };

        loop {
            self.pause().await;

            let reply = self.cluster.call(&request, self.end()).await?;
            if reply.ttl <= 0 {
                return Ok(());
            }
        }
    }

    /// Revokes the lease of a place. That deletes the place, and refuses a transaction that is
    /// still on its way.
    async fn revoke(&self, id: i64, deadline: Deadline) -> Result<(), CallError> {
        let request = LeaseRevokeRequest { id };
        let mut tries = Tries::default();

        self.cluster.change(&request, &mut tries, deadline).await?;
        Ok(())
    }

    fn forget(&self, key: &str, lease: i64) {
        let mut first = self.first();
        if first.get(key).is_some_and(|first| first.lease == lease) {
            first.remove(key);
        }
    }

    async fn pause(&self) {
        self.cluster
            .runtime()
            .sleep_until(self.cluster.after(PLACE_TTL / 4))
            .await;
    }

    fn end(&self) -> Deadline {
        self.cluster.after(TIMEOUT).into()
    }

    fn waiters(&self) -> MutexGuard<'_, Vec<Weak<Waiter>>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn first(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, First>> {
        self.first.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether this key is the place of a waiter.
pub(crate) fn is_place(key: &[u8]) -> bool {
    key.split_last_chunk::<16>()
        .is_some_and(|(start, _)| start.ends_with(MARKER.as_bytes()))
}

fn place(key: &str, lease: i64) -> String {
    format!("{key}{MARKER}{lease:016x}")
}

/// Reads one place in the line for a key.
fn places(key: &str) -> RangeRequest {
    RangeRequest::with_prefix(&[key, MARKER].concat(), 1)
}

/// Follows the key, so that a permission for a prefix covers the places. With a slash,
/// `etcdctl lock` would wait for them.
const MARKER: &str = ":redlock-waiter:";

/// How long the place of a waiter stays after it has crashed or is frozen.
const PLACE_TTL: Duration = Duration::from_secs(3);

/// How long an acquire leaves a free key to the line.
const MAX_YIELD: Duration = Duration::from_millis(250);

/// The time for one request. It outlasts an election.
const TIMEOUT: Duration = Duration::from_secs(5);
