//! Sends each request to the primary of its slot, and on to another if it is redirected.
//!
//! A *shard* is the node of one primary. The *monitor* is the task that visits the shards, and
//! drops those whose primaries have lost their slots.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::join_all;
use redlock_core::Instant;

use super::Members;
use super::health::ClusterHealth;
use super::shards::{ShardAddress, Shards};
use crate::redis::endpoint::Endpoint;
use crate::redis::rules::pipeline::Entry;
use crate::redis::rules::{RerouteScope, Rerouted};
use crate::redis::slot_rules::{Redirect, hash_slot};
use crate::redis::socket::Connect;
use crate::redis::tasks::{ManagedConnection, ManagedOptions, Router};
use crate::request::{
    KeyWatch, NodeState, OpenReleases, Protections, ReplySink, ReplyTime, Request, RequestId, Role,
    SendOptions,
};
use crate::runtime::lock;

/// The primaries of a cluster. Each has its own connection, limits and restart guard, so one that
/// fails holds up no other.
pub(crate) struct ClusterConnection<R: Connect> {
    pub(super) members: Arc<Members>,
    /// Has the settings for all shards, and gets requests only once it is closed.
    pub(super) template: Arc<ManagedConnection<R>>,
    pub(super) shards: Mutex<Shards<R>>,
    /// The id of the last request. All shards share it, so a request keeps its id when it moves.
    pub(super) last_id: Arc<AtomicU64>,
    pub(super) has_monitor: AtomicBool,
    pub(super) health: Arc<ClusterHealth>,
}

impl<R: Connect> ClusterConnection<R> {
    /// Makes a node without I/O.
    pub(crate) fn new(
        runtime: R,
        members: Arc<Members>,
        options: ManagedOptions,
        health: Arc<ClusterHealth>,
    ) -> Arc<Self> {
        let any_member = Endpoint::Cluster(Arc::clone(&members), None);
        let template = ManagedConnection::new(runtime, any_member, members.name(), options);

        Arc::new(Self {
            members,
            template,
            shards: Mutex::new(Shards::new()),
            last_id: Arc::default(),
            has_monitor: AtomicBool::new(false),
            health,
        })
    }

    /// Sends a request to the primary of its key. Returns the request if there is no runtime for
    /// it.
    pub(crate) fn send(
        self: &Arc<Self>,
        now: Instant,
        mut request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        // A script of a queue or a waiting line (`is_script`) must not run while its slot moves:
        // see `add_missing_key`. Only the renewal of a claim may, because it adds and removes no
        // key.
        if request.is_script() && request.role != Role::Extend {
            add_missing_key(&mut request);
        }
        if request.is_read() {
            self.ping_down_shards(&request);
        }

        // If this is the release of an acquire without a reply, that acquire may be at any shard.
        // All are told, because after a redirect it would run behind its release and leave a key.
        if options.follows_unanswered
            && let Some(token) = request.token_of(Role::Release)
        {
            self.nodes()
                .iter()
                .for_each(|node| node.input(|machine, _| machine.on_release_sent(token)));
        }

        let node = self.shard(self.owner(&request.key));
        let id = node.send(now, request, sink, options)?;
        // The monitor cannot remove a shard while this reference exists, so it is dropped first.
        drop(node);
        self.start_monitor();
        Ok(id)
    }

    /// Sends a read also to the other shards that are down. A service that reports an outage may
    /// get no more requests for their keys, and would never learn that they are back. Their reply
    /// is `MOVED`.
    fn ping_down_shards(self: &Arc<Self>, read: &Request) {
        let owner = self.owner(&read.key);
        for primary in self.health.down(&self.members) {
            if primary != owner {
                self.shard(primary).ping(read);
            }
        }
    }

    pub(crate) fn state(&self, now: Instant) -> NodeState {
        self.health.state(now, &self.members)
    }

    pub(crate) fn reply_time(&self) -> Option<ReplyTime> {
        self.health.reply_time(&self.members)
    }

    pub(crate) fn protections(&self) -> Protections {
        self.health.protections(&self.members)
    }

    /// Cancels a request at all shards, because it may have moved. Few requests are cancelled.
    pub(crate) fn cancel(&self, id: RequestId) {
        self.nodes().iter().for_each(|node| node.cancel(id));
    }

    pub(crate) fn handle_timeout(&self) {
        self.nodes().iter().for_each(|node| node.handle_timeout());
    }

    pub(crate) fn is_dialling(&self) -> bool {
        self.nodes().iter().any(|node| node.is_dialling())
    }

    pub(crate) fn read_until(&self, now: Instant) -> Instant {
        let nodes = self.nodes();
        let times = nodes.iter().map(|node| node.read_until(now));
        times.min().unwrap_or(now)
    }

    pub(crate) fn watch(self: &Arc<Self>, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        self.shard(self.owner(key)).watch(key)
    }

    /// Whether it has a task on any runtime.
    pub(crate) fn has_task(&self) -> bool {
        self.template.has_task()
            || self.has_monitor.load(Ordering::SeqCst)
            || self.nodes().iter().any(|it| it.has_task())
    }

    /// Starts a task that does nothing, and ends with the runtime that is running here.
    pub(crate) fn start(&self) {
        self.template.start();
    }

    pub(crate) fn close(&self) {
        self.template.close();
        lock(&self.shards).close();
        self.nodes().iter().for_each(|node| node.close());
    }

    /// Returns the releases of all shards that have no final reply.
    pub(crate) fn open_releases(&self) -> OpenReleases {
        self.nodes()
            .iter()
            .map(|node| node.open_releases())
            .collect()
    }

    /// Ends when all shards are settled, and no release has gone to one that was settled before.
    pub(crate) async fn settled(self: Arc<Self>) {
        loop {
            let forwarded = lock(&self.shards).forwarded();
            let settled = join_all(self.nodes().into_iter().map(|node| node.settled()));
            settled.await;

            if lock(&self.shards).forwarded() == forwarded {
                return;
            }
        }
    }

    #[inline]
    pub(crate) fn owner(&self, key: &str) -> ShardAddress {
        let slot = hash_slot(key.as_bytes());
        self.members.map().owner(slot).cloned()
    }

    /// Returns the node of a primary, and makes it if there is none.
    pub(super) fn shard(self: &Arc<Self>, primary: ShardAddress) -> Arc<ManagedConnection<R>> {
        let mut shards = lock(&self.shards);
        if shards.is_closed() {
            return Arc::clone(&self.template);
        }
        shards.node_or_insert(primary, |primary| self.new_node(primary))
    }

    pub(super) fn new_node(self: &Arc<Self>, primary: ShardAddress) -> Arc<ManagedConnection<R>> {
        let name = primary.clone().unwrap_or_else(|| self.members.name());
        let router: Weak<Self> = Arc::downgrade(self);
        let health = self.health.tracker(&primary);
        let endpoint = Endpoint::Cluster(Arc::clone(&self.members), primary);
        self.template
            .for_shard(endpoint, name, router, Arc::clone(&self.last_id), health)
    }

    fn nodes(&self) -> Vec<Arc<ManagedConnection<R>>> {
        lock(&self.shards).nodes()
    }

    /// Passes on the requests of a shard that belong to another, and ends such watches. Returns
    /// whether there were requests.
    pub(super) fn forward(self: &Arc<Self>, from: &ShardAddress, scope: RerouteScope) -> bool {
        let Some(node) = lock(&self.shards).node(from) else {
            return false;
        };

        let has_moved = |request: &Request| self.owner(&request.key) != *from;
        let (rerouted, now) =
            node.input(|machine, now| (machine.take_rerouted(scope, has_moved), now));
        let has_any = !rerouted.is_empty();
        for Rerouted { entry, redirect } in rerouted {
            self.forward_one(now, from, entry, redirect.as_ref());
        }

        node.end_watches(|key| self.owner(key) != *from);
        has_any
    }

    /// Passes a request to the server that its redirect names, or without one to the primary of its
    /// slot.
    fn forward_one(
        self: &Arc<Self>,
        now: Instant,
        from: &ShardAddress,
        mut entry: Entry<Arc<dyn ReplySink>>,
        redirect: Option<&Redirect>,
    ) {
        let is_ask = redirect.is_some_and(|redirect| redirect.is_ask);
        entry.asking = is_ask;

        let key = &entry.request.key;
        let target = match redirect {
            Some(redirect) => {
                let target = redirect.target(from.as_deref().unwrap_or_default());
                // `MOVED` holds for all later requests to the slot, and `ASK` only for this one.
                if !is_ask {
                    self.members
                        .map()
                        .set_owner(hash_slot(key.as_bytes()), &target);
                }
                Some(target)
            }
            None => self.owner(key),
        };
        let node = self.shard(target.clone());

        let mut shards = lock(&self.shards);
        shards.on_forwarded();
        // The target of an `ASK` may have no slot yet, and must not be dropped for that.
        if is_ask {
            shards.on_importing(now, &target);
        }
        drop(shards);

        node.adopt(entry);
    }
}

impl<R: Connect> Router for ClusterConnection<R> {
    fn reroute(self: Arc<Self>, from: &ShardAddress) {
        // Requests that pause wait for the next tick of the monitor.
        if self.forward(from, RerouteScope::Redirected) {
            // If the monitor is about to end, a new id keeps it running for the requests that have
            // moved.
            self.last_id.fetch_add(1, Ordering::SeqCst);
        }
        self.start_monitor();
    }
}

/// Declares one more key, which never exists, so that no server runs the script while its slot
/// moves (`TRYAGAIN`).
///
/// A waiting line writes keys that it cannot declare. They would be at both servers, and `MIGRATE`
/// would abort the resharding. A script of a queue would fail halfway at a list that it has just
/// emptied.
fn add_missing_key(script: &mut Request) {
    let missing = format!("{}:none", script.key).into();
    let keys = script.keys().iter().cloned().chain([missing]).collect();
    if let Some(details) = &mut script.details {
        Arc::make_mut(details).extras.resources = Some(keys);
    }
}
