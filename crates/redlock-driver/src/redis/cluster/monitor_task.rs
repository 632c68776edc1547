//! The task that finds the new primary of a shard. A primary that is frozen or gone sends no
//! `MOVED`.
//!
//! It runs while there are requests, unanswered key checks, or releases that a failover could undo.
//! It asks the cluster while a shard is silent or slots move. Otherwise it asks once in 20 seconds,
//! because no reply tells that the URL leads to another cluster, or that a primary which allows
//! reads is cut off.
//!
//! A *shard* is the node of one primary. The *map* says which primary has each slot, and a primary
//! without slots in it is *replaced*. `last_id` is the id of the last request to any shard, so a
//! change of it shows that a request has come.

use std::future::pending;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, select};
use redlock_core::{Cause, Instant};
use tracing::debug;

use super::router::ClusterConnection;
use super::shards::ShardHandle;
use crate::log_target;
use crate::redis::rules::{PrimaryStatus, RerouteScope, ShardHealth, TICK_INTERVAL};
use crate::redis::socket::Connect;
use crate::runtime::{fork, lock, timeout};

impl<R: Connect> ClusterConnection<R> {
    /// Starts the task, unless it runs.
    #[inline]
    pub(super) fn start_monitor(self: &Arc<Self>) {
        // Each request comes here, and a load is cheaper than a swap.
        if self.has_monitor.load(Ordering::SeqCst) {
            return;
        }
        let was_running = self.has_monitor.swap(true, Ordering::SeqCst);
        if was_running {
            return;
        }

        let this = Arc::clone(self);
        // A runtime that stops drops the task. The next request starts another.
        let running = DropGuard::new(Arc::clone(self), |this| {
            this.has_monitor.store(false, Ordering::SeqCst);
        });

        let _ = fork::spawn(self.template.runtime(), async move {
            let last_seen_id = this.monitor().await;
            drop(running);

            // A request may have come after the last tick, and found this task running.
            if last_seen_id.is_some_and(|id| id != this.last_id.load(Ordering::SeqCst)) {
                this.start_monitor();
            }
        });
    }

    /// Ticks until nothing is left to do. Returns the last id before the last tick, or
    /// `None` if the node is closed.
    async fn monitor(self: &Arc<Self>) -> Option<u64> {
        let runtime = self.template.runtime();
        let mut refresh = MapRefresh::new(self);
        let mut url_query: Option<BoxFuture<'_, ()>> = None;

        loop {
            // Both queries run during the wait, so that silent hosts in the URL do not delay a
            // failover.
            let next_tick = runtime.now().saturating_add(TICK_INTERVAL);
            let follow_url = run_in_background(&mut url_query);
            select(pin!(follow_url), pin!(refresh.run_until(next_tick))).await;

            let now = runtime.now();
            let last_id = self.last_id.load(Ordering::SeqCst);
            let idle_time = lock(&self.shards).update_idle_time(now, last_id);
            let health = self.tick_shards(now)?;

            // Only a node that is in use asks, or a shard that stays down would be asked about for
            // ever.
            let is_in_use = health.has_requests || idle_time < FAILOVER_TIMEOUT;
            if is_in_use {
                if health.doubts_map {
                    refresh.request();
                }
                // This is the query that is due once in 20 seconds.
                if self.members.renew_map_lifetime(now) {
                    let deadline = now.saturating_add(URL_TIMEOUT);
                    url_query = Some(Box::pin(self.members.follow_url(runtime, deadline)));
                    refresh.request();
                }
            }
            refresh.start_if_due(now);

            // An idle time of zero means that a request has come since the previous tick.
            let has_requests = idle_time.is_zero() || health.has_requests;
            let watches_for_failover = health.is_watching || (health.is_waiting && is_in_use);
            let has_queries = !refresh.is_idle() || url_query.is_some();
            if !has_requests && !watches_for_failover && !has_queries {
                return Some(last_id);
            }
        }
    }

    /// Moves requests to the primaries of the latest map, and drops the shards that it does not
    /// have. Returns `None` if the node is closed.
    fn tick_shards(self: &Arc<Self>, now: Instant) -> Option<ShardHealth> {
        let shards = lock(&self.shards).prune(now, &self.members)?;
        for shard in shards.removed {
            shard.node.close();
            self.health
                .on_shard_dropped(now, &self.members, &shard.primary);
        }

        let has_manager = Arc::strong_count(self) > MONITOR_REFERENCES;
        let mut all = ShardHealth::default();
        for shard in shards.kept {
            let status = self.status(&shard);
            let health = shard
                .node
                .input(|machine, now| machine.on_tick(now, status, has_manager));
            // Requests that pause, as after `TRYAGAIN`, get their next try with each tick.
            let has_forwarded = self.forward(&shard.primary, RerouteScope::All);

            all.has_requests |= health.has_requests || has_forwarded;
            all.is_watching |= health.is_watching;
            // A replaced shard counts as waiting, so that a later tick comes and drops it.
            all.is_waiting |= shard.is_replaced;

            // Without a primary, the node gets the map by its own dials.
            if shard.primary.is_some() {
                all.doubts_map |= health.doubts_map;
                all.is_waiting |= health.is_waiting;
            }
        }
        Some(all)
    }

    fn status(&self, shard: &ShardHandle<R>) -> PrimaryStatus {
        if !shard.is_replaced {
            return PrimaryStatus::Current;
        }

        match &shard.primary {
            Some(primary) if self.members.map().is_renamed(primary) => PrimaryStatus::Renamed,
            _ => PrimaryStatus::Replaced,
        }
    }
}

/// Asks the cluster for its map: one query at a time, with [`REFRESH_PAUSE`] between them.
struct MapRefresh<'a, R: Connect> {
    cluster: &'a ClusterConnection<R>,
    query: Option<BoxFuture<'a, Result<(), Cause>>>,
    /// A query is wanted that begins after the last one.
    is_requested: bool,
    paused_until: Option<Instant>,
}

impl<'a, R: Connect> MapRefresh<'a, R> {
    const fn new(cluster: &'a ClusterConnection<R>) -> Self {
        Self {
            cluster,
            query: None,
            is_requested: false,
            paused_until: None,
        }
    }

    const fn request(&mut self) {
        self.is_requested = true;
    }

    const fn is_idle(&self) -> bool {
        !self.is_requested && self.query.is_none()
    }

    fn start_if_due(&mut self, now: Instant) {
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        if self.is_requested && self.query.is_none() && !is_paused {
            self.query = Some(Box::pin(self.cluster.refresh()));
            self.is_requested = false;
        }
    }

    /// Runs the query, if there is one. Returns when it ends or at `deadline`, whichever is first.
    async fn run_until(&mut self, deadline: Instant) {
        let runtime = self.cluster.template.runtime();
        let Some(query) = &mut self.query else {
            return timeout::sleep_until(runtime, deadline).await;
        };
        let Some(result) = timeout::timeout_at(runtime, deadline, query).await else {
            return;
        };

        if let Err(cause) = result {
            debug!(
                target: log_target::CLUSTER_QUERIES, node = %self.cluster.members.name(), %cause,
                "cluster query failed"
            );
        }
        self.paused_until = Some(runtime.now().saturating_add(REFRESH_PAUSE));
        self.query = None;
    }
}

/// Runs a query, if there is one, and drops it when it ends. Never returns.
async fn run_in_background(query: &mut Option<BoxFuture<'_, ()>>) {
    if let Some(running) = query {
        running.await;
        *query = None;
    }
    pending::<()>().await;
}

/// How many references to the node this task has. If there are no others, the manager was dropped.
const MONITOR_REFERENCES: usize = 2;

/// The time from one query for the map to the next.
const REFRESH_PAUSE: Duration = Duration::from_millis(400);

/// How long the hosts of the URL may take to reply.
const URL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after the last request a failover is waited for. With the settings of Redis it takes
/// about 20 seconds.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
