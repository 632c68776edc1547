//! Puts a manager into the line of those that wait for a resource. One node keeps the line.

mod node_rules;
mod place;
mod redis_place;

use std::any::Any;
use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, join, join_all, select};
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Cause, CauseKind, ErrorClass, Instant, NodeId};
use tracing::debug;

use self::node_rules::{NodeRanking, NodeSpeed};
use self::place::PositionSender;
pub(crate) use self::place::{GivenUp, Place, Position};
use self::redis_place::ScriptPlace;
pub(crate) use self::redis_place::wake_line;
use crate::log_target;
use crate::node::Node;
use crate::redis::slot_rules::hash_slot;
use crate::runtime::{Runtime, RuntimeId, fork, is_same, lock, timeout};
use crate::wait::times::PLACE_RENEWAL_INTERVAL;

/// Chooses the node for each place of a manager, and runs a task for it.
pub(crate) struct Lines {
    /// In the order of the manager.
    nodes: Arc<[Node]>,
    /// Sorted by name, so that all managers choose the same node, whatever the order of their
    /// lists.
    by_name: Vec<LineNode>,
    places: AtomicUsize,
    /// The runtime of each place of a pool. An entry lives as long as the task of its place.
    pool_places: Mutex<Vec<Weak<dyn Any + Send + Sync>>>,
    /// Counts the callers that wait at the nodes: each has a clone.
    waiters: Arc<()>,
}

struct LineNode {
    id: NodeId,
    node: Node,
    /// After a failure, the node gets no new place for these keys before this instant.
    avoid_until: Mutex<BTreeMap<Keys, Instant>>,
}

/// The keys that a failure concerns.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Keys {
    All,
    Slot(u16),
    One(Arc<str>),
}

impl Lines {
    /// Prepares the lines of a manager with these nodes.
    pub(crate) fn new(nodes: &Arc<[Node]>) -> Arc<Self> {
        let new = |(id, node): (u8, &Node)| LineNode {
            id: NodeId::new(id),
            node: node.clone(),
            avoid_until: Mutex::default(),
        };
        let mut by_name: Vec<_> = (0..=u8::MAX).zip(nodes.iter()).map(new).collect();
        // All managers must choose the same node for a line, in whatever order they list the nodes.
        by_name.sort_by(|one, other| one.node.name().cmp(other.node.name()));

        Arc::new(Self {
            nodes: Arc::clone(nodes),
            by_name,
            places: AtomicUsize::new(0),
            pool_places: Mutex::default(),
            waiters: Arc::default(),
        })
    }

    /// Returns the nodes of the manager, in its order.
    pub(in crate::wait) const fn nodes(&self) -> &Arc<[Node]> {
        &self.nodes
    }

    /// Returns the other nodes, if a minority is slow or unsteady.
    pub(super) fn quick_majority(&self) -> Option<Vec<NodeId>> {
        let nodes: Vec<_> = self.by_name.iter().collect();
        let quick = rank(&nodes).quick_majority()?;

        Some(quick.into_iter().map(|index| nodes[index].id).collect())
    }

    /// Joins the line for a key. If its node fails, the place moves to the end of the line at the
    /// next node. `operation_timeout` is that of the leases on the same connections.
    pub(crate) fn join<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        key: &Arc<str>,
        operation_timeout: Duration,
    ) -> Place {
        let (positions, place) = place::channel();
        self.spawn_place(runtime, key, operation_timeout, positions, None);
        place
    }

    /// Joins the line of a pool. [`left`](Self::left) waits for this place only on its own runtime.
    pub(crate) fn join_for_pool<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        name: &Arc<str>,
        operation_timeout: Duration,
    ) -> (Place, GivenUp) {
        let entry: RuntimeId = Arc::new(runtime.here());

        let mut pool_places = lock(&self.pool_places);
        pool_places.retain(|entry| entry.strong_count() > 0);
        pool_places.push(Arc::downgrade(&entry));
        drop(pool_places);

        let (mut positions, place) = place::channel();
        let given_up = positions.subscribe_to_given_up();
        self.spawn_place(runtime, name, operation_timeout, positions, Some(entry));
        (place, given_up)
    }

    /// Spawns the task of a place, which owns its entry in `pool_places`, if it has one.
    fn spawn_place<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        key: &Arc<str>,
        operation_timeout: Duration,
        mut positions: PositionSender,
        pool_entry: Option<RuntimeId>,
    ) {
        let other_places = self.places.fetch_add(1, Ordering::AcqRel);
        let counted = DropGuard::new(Arc::clone(self), |lines| {
            lines.places.fetch_sub(1, Ordering::AcqRel);
        });
        if other_places >= MAX_PLACES {
            // The place ends with its sender, so the caller waits without a line.
            return;
        }

        let lines = Arc::clone(self);
        let task_runtime = runtime.clone();
        let key = Arc::clone(key);
        let task = async move {
            let _counted = counted;
            let _pool_entry = pool_entry;
            lines
                .keep_place_at_any_node(&task_runtime, &key, operation_timeout, &mut positions)
                .await;
        };

        // Without a runtime the task is dropped, which ends the place.
        let _ = fork::spawn(runtime, task);
    }

    /// Keeps a place at one node after the other, until it is dropped or all nodes have failed.
    async fn keep_place_at_any_node<R: Runtime>(
        &self,
        runtime: &R,
        key: &Arc<str>,
        operation_timeout: Duration,
        positions: &mut PositionSender,
    ) {
        // The key chooses the first node, which spreads the lines over the nodes.
        let first = usize::from(hash_slot(key.as_bytes())) % self.by_name.len().max(1);
        let (before_first, from_first) = self.by_name.split_at(first);
        let nodes: Vec<_> = from_first.iter().chain(before_first).collect();

        let began = runtime.now();
        let can_choose = || !rank(&nodes).awaits_first_reply(runtime.now().saturating_since(began));
        timeout::poll_until(runtime, can_choose).await;

        for index in rank(&nodes).by_preference() {
            let end = positions.end_of_extra_places();
            let extra_places =
                keep_extra_places(runtime, key, operation_timeout, &nodes, index, end);

            let place = async {
                let node = nodes[index];
                node.keep_place(runtime, key, operation_timeout, positions)
                    .await;
                positions.end_extra_places();
            };

            // `join` polls in this order. So if the place ends at once, no extra place is taken.
            join(place, extra_places).await;
        }
    }

    /// Counts a caller that waits at the nodes, until the result is dropped.
    pub(super) fn add_waiter(&self) -> Arc<()> {
        Arc::clone(&self.waiters)
    }

    /// Returns the number of callers that wait at the nodes, plus one.
    pub(super) fn waiter_count(&self) -> u32 {
        u32::try_from(Arc::strong_count(&self.waiters)).unwrap_or(u32::MAX)
    }

    /// Resolves when the manager has left all lines, except those of pools on other runtimes.
    ///
    /// Such a runtime may be idle. Its place then expires, and meanwhile delays the other managers
    /// by a `retry_delay` at most.
    pub(crate) async fn left(&self, runtime: &impl Runtime) {
        let has_left =
            || self.places.load(Ordering::Acquire) <= self.pool_places_elsewhere(runtime);
        timeout::poll_until(runtime, has_left).await;
    }

    fn pool_places_elsewhere(&self, runtime: &impl Runtime) -> usize {
        let here = runtime.here();
        let entries = lock(&self.pool_places);

        let runtimes = entries.iter().filter_map(Weak::upgrade);
        runtimes.filter(|own| !is_same(Some(own), &here)).count()
    }
}

impl LineNode {
    fn speed(&self) -> NodeSpeed {
        match self.node.reply_time() {
            _ if self.node.is_unsteady() => NodeSpeed::Unsteady,
            Some(time) => NodeSpeed::Replies(time),
            None => NodeSpeed::Unknown,
        }
    }

    fn is_avoided(&self, now: Instant, key: &Arc<str>) -> bool {
        let pauses = lock(&self.avoid_until);
        [
            Keys::All,
            Keys::Slot(hash_slot(key.as_bytes())),
            Keys::One(Arc::clone(key)),
        ]
        .iter()
        .filter_map(|keys| pauses.get(keys))
        .any(|end| now < *end)
    }

    /// Avoids the node after a failure: for this key after an error reply, for its slot on a
    /// cluster, and otherwise for all keys.
    fn avoid(&self, now: Instant, key: &Arc<str>, cause: &Cause) {
        // A server that replies with an error may still serve other keys, and so may the other
        // shards of a cluster.
        let keys = match cause.code() {
            Some(_) => Keys::One(Arc::clone(key)),
            None if self.node.is_cluster() => Keys::Slot(hash_slot(key.as_bytes())),
            None => Keys::All,
        };

        let mut pauses = lock(&self.avoid_until);
        if pauses.len() >= MAX_PLACES {
            pauses.retain(|_, end| now < *end);
        }

        // If the map is full, the failure is not stored. The next place for the key then costs one
        // more failed command. `Keys::All` is always stored, because it is a single entry.
        if pauses.len() < MAX_PLACES || keys == Keys::All {
            pauses.insert(keys, now.saturating_add(pause_after(cause)));
        }
    }

    /// Keeps a place until it is dropped or the node fails. Returns at once if the node is avoided.
    async fn keep_place<R: Runtime>(
        &self,
        runtime: &R,
        key: &Arc<str>,
        operation_timeout: Duration,
        positions: &mut PositionSender,
    ) {
        if positions.is_dropped() || self.is_avoided(runtime.now(), key) {
            return;
        }

        let kept = self.try_keep_place(runtime, key, operation_timeout, positions);
        if let Err(cause) = kept.await {
            debug!(
                target: log_target::LINE, node = %self.node.name(), %cause,
                "waiting line unavailable"
            );
            self.avoid(runtime.now(), key, &cause);
        }
    }

    /// Keeps a place until it is dropped. Returns at once if the node has no lines.
    async fn try_keep_place<R: Runtime>(
        &self,
        runtime: &R,
        key: &Arc<str>,
        operation_timeout: Duration,
        positions: &mut PositionSender,
    ) -> Result<(), Cause> {
        // A transport, such as that for etcd, keeps the line by itself.
        if let Some(mut line) = self.node.join_line(key) {
            while let Some(report) = positions.unless_dropped(line.next()).await {
                let Some(is_first) = report else {
                    return Err(Cause::new(CauseKind::Disconnected));
                };
                positions.send(self.id, is_first);
            }
            return Ok(());
        }

        // At a Redis server, only a watch tells a place that it has become the first.
        let supports_line = self.node.abilities().is_redis && self.node.watch(key).is_some();
        if supports_line {
            let place = ScriptPlace::new(runtime, self.id, &self.node, key, operation_timeout);
            place.run(positions).await?;
        }
        Ok(())
    }
}

fn rank(nodes: &[&LineNode]) -> NodeRanking {
    NodeRanking::new(nodes.iter().map(|node| node.speed()).collect())
}

/// Keeps the extra places that go with a place at `nodes[index]`, until `end` resolves.
async fn keep_extra_places<R: Runtime>(
    runtime: &R,
    key: &Arc<str>,
    operation_timeout: Duration,
    nodes: &[&LineNode],
    index: usize,
    end: oneshot::Receiver<()>,
) {
    let is_last_node = index + 1 == nodes.len();
    if is_last_node {
        return;
    }

    // A new manager learns only while it waits that it is far from the nodes.
    let find_nodes = pin!(async {
        loop {
            let extra_nodes = rank(nodes).extra_nodes(index);
            if !extra_nodes.is_empty() {
                return extra_nodes;
            }
            timeout::sleep(runtime, PLACE_RENEWAL_INTERVAL).await;
        }
    });
    let Either::Right((extra_nodes, end)) = select(end, find_nodes).await else {
        return;
    };

    let (mut senders, places): (Vec<_>, Vec<_>) =
        extra_nodes.iter().map(|_| place::channel()).unzip();
    let drop_places = end.map(|_| drop(places));

    let keep = extra_nodes
        .iter()
        .zip(&mut senders)
        .map(|(&extra, positions)| {
            nodes[extra].keep_place(runtime, key, operation_timeout, positions)
        });
    join(drop_places, join_all(keep)).await;
}

/// Returns how long a node gets no place after a failure.
fn pause_after(cause: &Cause) -> Duration {
    let is_refused = matches!(
        cause.code().map(ErrorClass::of),
        Some(ErrorClass::Generic | ErrorClass::Forbidden)
    );
    Duration::from_secs(if is_refused { 10 } else { 1 })
}

/// The most lines in which a manager waits at a time. Each costs a command a second.
pub(super) const MAX_PLACES: usize = 1_024;
