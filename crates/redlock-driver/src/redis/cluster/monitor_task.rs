//! The task that finds the successor of a primary. A primary that is frozen or gone sends no `MOVED`.
//!
//! It runs while there are requests, or releases that a failover could undo. It asks the cluster while a shard is silent or slots move. Otherwise it asks once
//! in 20 seconds, because no reply tells that the URL leads to another cluster, or that a primary which allows reads is
//! cut off.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, select};
use redlock_core::Instant;
use tracing::debug;

use super::router::{ClusterConnection, Shard, ShardAddress};
use crate::log_target;
use crate::redis::rules::{CHECK_INTERVAL, ShardHealth};
use crate::redis::socket::Connect;
use crate::runtime::{OnDrop, fork, lock, timeout};

impl<R: Connect> ClusterConnection<R> {
    /// Starts the task, unless it runs.
    #[inline]
    pub(super) fn start_monitor(self: &Arc<Self>) {
        if self.has_monitor.load(Ordering::SeqCst) || self.has_monitor.swap(true, Ordering::SeqCst)
        {
            return;
        }
        let (this, guarded) = (Arc::clone(self), Arc::clone(self));
        // A runtime that stops drops the task. The next request starts another.
        let running = OnDrop::new(move || guarded.has_monitor.store(false, Ordering::SeqCst));
        let _ = fork::spawn(self.template.runtime(), async move {
            let checked_id = this.monitor().await;
            drop(running);
            // A request may have come after the last check, and found this task running.
            if checked_id.is_some_and(|id| id != this.last_id.load(Ordering::SeqCst)) {
                this.start_monitor();
            }
        });
    }

    /// Checks the shards until nothing is left to do. Returns the last id before the last check, or `None` if the node
    /// is closed.
    async fn monitor(self: &Arc<Self>) -> Option<u64> {
        let runtime = self.template.runtime();
        let (mut refresh, mut refresh_at, mut doubts_map) = (None, Instant::EPOCH, false);
        let mut url_query: Option<BoxFuture<'_, ()>> = None;

        loop {
            let next_check = runtime.now().saturating_add(CHECK_INTERVAL);
            let wait = async {
                let Some(query) = &mut refresh else {
                    return timeout::sleep_until(runtime, next_check).await;
                };
                if let Some(result) = timeout::timeout_at(runtime, next_check, query).await {
                    if let Err(cause) = result {
                        debug!(
                            target: log_target::CLUSTER_QUERIES, node = %self.members.name(), %cause,
                            "cluster query failed"
                        );
                    }
                    (refresh, refresh_at) = (None, runtime.now().saturating_add(REFRESH_PAUSE));
                }
            };
            // The hosts of the URL are asked concurrently with the refresh, so that silent hosts in the URL do not delay
            // a failover.
            let follow_url = async {
                if let Some(query) = &mut url_query {
                    query.await;
                    url_query = None;
                }
                pending::<()>().await;
            };
            select(pin!(follow_url), pin!(wait)).await;
            let (now, last_id) = (runtime.now(), self.last_id.load(Ordering::SeqCst));
            let unused = self.unused_for(now, last_id);
            let health = self.check_shards(now)?;
            // A shard that stays down must not be asked about for ever.
            let is_needed = health.has_requests || unused < FAILOVER_TIMEOUT;
            doubts_map |= health.doubts_map && is_needed;
            if is_needed && self.members.begin_check(now) {
                url_query = Some(Box::pin(
                    self.members
                        .follow_url(runtime, now.saturating_add(URL_TIMEOUT)),
                ));
                doubts_map = true;
            }
            if doubts_map && refresh.is_none() && now >= refresh_at {
                (refresh, doubts_map) = (Some(Box::pin(self.refresh())), false);
            }
            let is_busy = unused.is_zero()
                || health.has_requests
                || health.is_watching
                || (health.is_waiting && is_needed);
            if !is_busy && !doubts_map && refresh.is_none() && url_query.is_none() {
                return Some(last_id);
            }
        }
    }

    /// Returns for how long `last_id` has been the id of the last request.
    fn unused_for(&self, now: Instant, last_id: u64) -> Duration {
        let mut state = lock(&self.state);
        if state.last_use.0 != last_id {
            state.last_use = (last_id, now);
        }
        now.saturating_since(state.last_use.1)
    }

    /// Moves requests to the primaries of the latest map, and drops the shards that it does not have. Returns `None`
    /// if the node is closed.
    fn check_shards(self: &Arc<Self>, now: Instant) -> Option<ShardHealth> {
        let is_replaced =
            |primary: &ShardAddress, shard: &Shard<R>| match (primary, self.members.map()) {
                (Some(primary), map) => !map.is_primary(primary) && now >= shard.imports_until,
                (None, map) => !map.is_empty(),
            };
        let (mut shards, mut dropped) = (Vec::new(), Vec::new());
        Some(lock(&self.state))
            .filter(|state| !state.is_closed)?
            .shards
            .retain(|primary, shard| {
                let is_replaced = is_replaced(primary, shard);
                // A shard is kept while there is another reference to it, because that caller may be about to send.
                let is_over = is_replaced
                    && Arc::strong_count(&shard.node) == 1
                    && !shard.node.has_requests();
                let list = if is_over { &mut dropped } else { &mut shards };
                list.push((primary.clone(), Arc::clone(&shard.node), is_replaced));
                !is_over
            });
        for (primary, node, _) in dropped {
            node.close();
            self.on_shard_dropped(now, &primary);
        }
        let mut all = ShardHealth::default();
        let is_kept = Arc::strong_count(self) > MONITOR_REFERENCES;
        for (primary, node, is_replaced) in shards {
            let is_renamed = is_replaced
                && primary
                    .as_ref()
                    .is_some_and(|it| self.members.map().is_renamed(it));
            let health = node.input(|machine, now| {
                // A primary with another name will reply to the requests that it has, so its connections stay until then.
                if is_renamed {
                    machine.repeat_recent_releases(now);
                }
                let is_watching = is_kept && !is_replaced && machine.watch_releases(now);
                ShardHealth {
                    is_watching,
                    ..machine.check_shard(now, is_replaced && !is_renamed)
                }
            });
            all.is_watching |= health.is_watching;
            // Without a primary, the node gets the map by its own dials.
            all.doubts_map |= health.doubts_map && primary.is_some();
            all.is_waiting |= (health.is_waiting && primary.is_some()) || is_replaced;
            all.has_requests |= self.forward(&primary, true) || health.has_requests;
        }
        Some(all)
    }
}

/// How many references to the node this task has. If there are no others, the manager was dropped.
const MONITOR_REFERENCES: usize = 2;

/// The time from one query for the map to the next.
const REFRESH_PAUSE: Duration = Duration::from_millis(400);

/// How long the hosts of the URL may take to reply.
const URL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after the last request a failover is waited for. With the settings of Redis it takes about 20 seconds.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
