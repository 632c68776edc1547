//! Sends each request to the primary of its slot, and on to another if it is redirected.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use redlock_core::Instant;

use super::Members;
use super::health::Trackers;
use super::slot_rules::hash_slot;
use crate::redis::endpoint::Endpoint;
use crate::redis::rules::Leaving;
use crate::redis::socket::Connect;
use crate::redis::tasks::{ManagedConnection, ManagedOptions, Router};
use crate::request::{KeyWatch, OpenReleases, ReplySink, Request, RequestId, Role, SendOptions};
use crate::runtime::lock;

/// The primaries of a cluster. Each has its own connection, limits and restart guard, so one that fails holds up no
/// other.
pub(crate) struct ClusterConnection<R: Connect> {
    pub(super) members: Arc<Members>,
    /// Has the settings for all shards, and gets requests only once it is closed.
    pub(super) template: Arc<ManagedConnection<R>>,
    pub(super) state: Mutex<ClusterState<R>>,
    pub(super) last_id: Arc<AtomicU64>,
    pub(super) has_monitor: AtomicBool,
    pub(super) trackers: Arc<Trackers>,
}

/// Its lock is taken before that of a machine, and that before the lock of the map.
pub(super) struct ClusterState<R: Connect> {
    pub(super) shards: BTreeMap<ShardAddress, Shard<R>>,
    pub(super) is_closed: bool,
    /// How many requests have gone from one shard to another.
    moves: u64,
    /// The last id that the monitor has seen, and since when.
    pub(super) last_use: (u64, Instant),
}

/// The address of a primary. `None` stands for the keys whose primary is not known: their node connects to any member
/// and gets the map, while they wait as at any node that connects.
pub(super) type ShardAddress = Option<Arc<str>>;

pub(super) struct Shard<R: Connect> {
    pub(super) node: Arc<ManagedConnection<R>>,
    /// Until this time the shard is kept without a slot, because it is importing its first one.
    pub(super) imports_until: Instant,
}

impl<R: Connect> ClusterConnection<R> {
    /// Makes a node without I/O.
    pub(crate) fn new(
        runtime: R,
        members: Arc<Members>,
        options: ManagedOptions,
        trackers: Arc<Trackers>,
    ) -> Arc<Self> {
        let any_member = Endpoint::Cluster(Arc::clone(&members), None);
        let template = ManagedConnection::new(runtime, any_member, members.name(), options);
        let state = Mutex::new(ClusterState {
            shards: BTreeMap::new(),
            is_closed: false,
            moves: 0,
            last_use: (0, Instant::EPOCH),
        });
        Arc::new(Self {
            members,
            template,
            state,
            last_id: Arc::default(),
            has_monitor: AtomicBool::new(false),
            trackers,
        })
    }

    pub(crate) fn send(
        self: &Arc<Self>,
        now: Instant,
        mut request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        // The renewal of a claim may run while its slot moves, because it adds and removes no key.
        if request.is_script() && request.role != Role::Extend {
            add_missing_key(&mut request);
        }
        if request.is_read() {
            self.probe_down_shards(&request);
        }
        if let Some(token) = request
            .token_of(Role::Release)
            .filter(|_| options.follows_unanswered)
        {
            self.nodes()
                .iter()
                .for_each(|node| node.input(|machine, _| machine.on_release_sent(token)));
        }
        let id = self
            .shard(self.owner(&request.key))
            .send(now, request, sink, options)?;
        self.start_monitor();
        Ok(id)
    }

    /// Cancels a request at all shards, because it may have moved. Few requests are cancelled.
    pub(crate) fn cancel(&self, id: RequestId) {
        self.nodes().iter().for_each(|node| node.cancel(id));
    }

    pub(crate) fn handle_timeout(&self) {
        self.nodes().iter().for_each(|node| node.handle_timeout());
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
        lock(&self.state).is_closed = true;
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
            let moves = lock(&self.state).moves;
            let settled = join_all(self.nodes().into_iter().map(|node| node.settled()));
            settled.await;
            if lock(&self.state).moves == moves {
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
        let mut state = lock(&self.state);
        if state.is_closed {
            return Arc::clone(&self.template);
        }
        let new = |primary: &ShardAddress| Shard {
            node: self.new_node(primary.clone()),
            imports_until: Instant::EPOCH,
        };
        Arc::clone(&state.shards.entry(primary).or_insert_with_key(new).node)
    }

    pub(super) fn new_node(self: &Arc<Self>, primary: ShardAddress) -> Arc<ManagedConnection<R>> {
        let name = primary.clone().unwrap_or_else(|| self.members.name());
        let router: Weak<Self> = Arc::downgrade(self);
        let health = Arc::clone(lock(&self.trackers).entry(primary.clone()).or_default());
        let endpoint = Endpoint::Cluster(Arc::clone(&self.members), primary);
        self.template
            .for_shard(endpoint, name, router, Arc::clone(&self.last_id), health)
    }

    fn nodes(&self) -> Vec<Arc<ManagedConnection<R>>> {
        lock(&self.state)
            .shards
            .values()
            .map(|shard| Arc::clone(&shard.node))
            .collect()
    }

    /// Passes on the requests of a shard that belong to another, and ends such watches. Returns whether there were requests.
    pub(super) fn forward(self: &Arc<Self>, from: &ShardAddress, ends_pauses: bool) -> bool {
        let Some(node) = lock(&self.state)
            .shards
            .get(from)
            .map(|shard| Arc::clone(&shard.node))
        else {
            return false;
        };
        let has_moved = |request: &Request| self.owner(&request.key) != *from;
        let (leaving, now) =
            node.input(|machine, now| (machine.take_leaving(ends_pauses, has_moved), now));
        let has_any = !leaving.is_empty();
        for Leaving {
            mut entry,
            redirect,
        } in leaving
        {
            let target = redirect
                .as_ref()
                .map(|it| it.target(from.as_deref().unwrap_or_default()));
            entry.asking = target.is_some() && redirect.is_some_and(|redirect| redirect.is_ask);
            if let Some(target) = target.as_ref().filter(|_| !entry.asking) {
                self.members
                    .map()
                    .set_owner(hash_slot(entry.request.key.as_bytes()), target);
            }
            let target = target.or_else(|| self.owner(&entry.request.key));
            let node = self.shard(target.clone());
            let mut state = lock(&self.state);
            state.moves += 1;
            if let Some(shard) = state.shards.get_mut(&target).filter(|_| entry.asking) {
                shard.imports_until = now.saturating_add(IMPORT);
            }
            drop(state);
            node.adopt(entry);
        }
        node.end_watches(|key| self.owner(key) != *from);
        has_any
    }
}

impl<R: Connect> Router for ClusterConnection<R> {
    fn reroute(self: Arc<Self>, from: &ShardAddress) {
        if self.forward(from, false) {
            // If the monitor is about to end, a new id keeps it running for the requests that have moved.
            self.last_id.fetch_add(1, Ordering::SeqCst);
        }
        self.start_monitor();
    }
}

/// Declares one more key, which never exists, so that no server runs the script while its slot moves (`TRYAGAIN`).
///
/// A waiting line writes keys that it cannot declare. They would be at both servers, and `MIGRATE` would abort the
/// resharding. A script of a queue would fail halfway at a list that it has just emptied.
fn add_missing_key(script: &mut Request) {
    let missing = format!("{}:none", script.key).into();
    let keys = script.keys().iter().cloned().chain([missing]).collect();
    if let Some(details) = &mut script.details {
        Arc::make_mut(details).extras.resources = Some(keys);
    }
}

/// How long after an `ASK` its target is kept, if it has no slot.
const IMPORT: Duration = Duration::from_secs(1);
