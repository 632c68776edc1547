//! Connects to the members of a cluster, and asks them for the map of slots.
//!
//! The *seeds* are the members that the URL names.

use std::mem;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redis::cmd;
use redlock_core::{Cause, CauseKind, Instant, Party, Problem};
use tracing::warn;

use crate::log_target;
use crate::redis::connect::Purpose;
use crate::redis::connect::dial::{
    Attempt, CONNECT_TIMEOUT, DIAL_TIMEOUT, OnDnsFailure, no_connection,
};
use crate::redis::connect::server::Server;
use crate::redis::connect::url::node_name;
use crate::redis::slot_rules::{SlotMap, UNKNOWN, host_and_port};
use crate::redis::socket::{Connect, Connection as _};
use crate::runtime::{Runtime, lock, random_seed, timeout};

/// The members of one cluster. The nodes of a manager, of its queues and of `verify` share them.
pub(crate) struct Members {
    /// The addresses in the URL, sorted.
    seeds: Vec<Arc<str>>,
    /// The settings and credentials for all members. Its host and port are not used.
    pub(in crate::redis) settings: Server,
    map: Box<Mutex<SlotMap>>,
    /// When the map is to be asked for again. `None` before the first request.
    map_expires_at: Mutex<Option<Instant>>,
}

impl Members {
    pub(crate) fn new(seeds: &[redis::Client], settings: Server) -> Self {
        let mut seeds: Vec<_> = seeds.iter().map(node_name).collect();
        seeds.sort();
        seeds.dedup();
        Self {
            seeds,
            settings,
            map: Box::default(),
            map_expires_at: Mutex::default(),
        }
    }

    /// Returns the name for logs: `cluster@host:port,host:port`.
    pub(crate) fn name(&self) -> Arc<str> {
        format!("cluster@{}", self.seeds.join(",")).into()
    }

    pub(in crate::redis) fn first_seed(&self) -> Option<Server> {
        self.server(self.seeds.first()?).ok()
    }

    #[inline]
    pub(crate) fn map(&self) -> MutexGuard<'_, SlotMap> {
        lock(&self.map)
    }

    /// Opens a connection to a primary. Without `primary`, it gets a new map, and returns the
    /// connection that brought it.
    pub(in crate::redis) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        primary: Option<&str>,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        match (primary, purpose) {
            (Some(primary), _) => {
                let connected = self
                    .connect_to_primary(runtime, primary, attempt, purpose)
                    .await;
                connected.map_err(|cause| cause.at(Party::Shard, primary))
            }
            (None, Purpose::Requests) => self.refresh(runtime, attempt).await,
            // Only the primary of a key sends push messages about it.
            (None, Purpose::Pushes(_)) => Err(Cause::described(
                CauseKind::Unreachable,
                "no shard is known for the key",
            )),
        }
    }

    /// Opens a connection to a primary. If that fails, and an outdated map may be the reason, gets
    /// a new one.
    async fn connect_to_primary<R: Connect>(
        &self,
        runtime: &R,
        primary: &str,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        let connect = || async {
            let server = self.server(primary)?;
            server.connect(runtime, attempt, purpose).await
        };

        let was_in_map = self.map().has_member(primary);
        let cause = match connect().await {
            Ok(connection) => return Ok(connection),
            Err(cause) => cause,
        };

        // A certificate may be for a name that only the map has. If only a redirect has named the
        // primary, that may be why it was rejected, and another try with a new map can succeed.
        let lacks_names = cause.kind() == CauseKind::Rejected && !was_in_map;
        // The new map is for the requests that wait for this connection: if the primary has been
        // replaced, they go to the new primary. None waits for a connection that watches keys.
        let may_be_replaced = cause.kind() == CauseKind::Unreachable;
        let is_for_requests = purpose.is_requests();

        if is_for_requests && (lacks_names || may_be_replaced) {
            // Missing names are worth a long wait, because the dial may then succeed. In the other
            // case it has failed, and the wait only delays its error.
            let limit = if lacks_names {
                DIAL_TIMEOUT
            } else {
                CONNECT_TIMEOUT / 2
            };
            let deadline = runtime.now().saturating_add(limit).min(attempt.deadline);
            // If this fails too, the failure of the primary is the one to report.
            let _ = self.refresh(runtime, &Attempt::until(deadline)).await;
        }

        if lacks_names && self.map().has_member(primary) {
            return connect().await;
        }
        Err(cause)
    }

    /// Takes the map of the first member that replies.
    pub(crate) async fn refresh<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
    ) -> Result<R::Connection, Cause> {
        let cluster_changes = self.map().cluster_changes();
        let store_first = |map| {
            self.store(map, cluster_changes);
            ControlFlow::Break(())
        };

        let candidates = self.candidates(runtime);
        self.ask_until(runtime, candidates, attempt, store_first)
            .await
    }

    /// Begins another [`MAP_LIFETIME`] if the last is over, and returns whether it did. The caller
    /// must then ask for the map. The first call begins the first lifetime.
    pub(crate) fn renew_map_lifetime(&self, now: Instant) -> bool {
        let next = now.saturating_add(MAP_LIFETIME);
        let mut map_expires_at = lock(&self.map_expires_at);
        let due_at = map_expires_at.get_or_insert(next);
        if now < *due_at {
            return false;
        }

        *due_at = next;
        true
    }

    /// Changes to another cluster if a host of the URL leads to one, and none that replies leads to
    /// the present one.
    ///
    /// A map of the present cluster is not taken: the host may have been cut off or removed, and
    /// not know it.
    pub(crate) async fn follow_url<R: Connect>(&self, runtime: &R, deadline: Instant) {
        let cluster_changes = self.map().cluster_changes();
        let mut other_cluster = None;
        let find_present = |map| {
            if self.map().is_same_cluster(&map) {
                return ControlFlow::Break(());
            }
            other_cluster.get_or_insert(map);
            ControlFlow::Continue(())
        };

        let seeds = rotated(runtime, self.seeds.clone());
        let attempt = Attempt::until(deadline);
        let present = self.ask_until(runtime, seeds, &attempt, find_present).await;

        if present.is_err()
            && let Some(map) = other_cluster
        {
            self.store(map, cluster_changes);
        }
    }

    /// Stores a map, unless the URL has led to another cluster since the query began, when the
    /// count of such changes was `cluster_changes`. The map would then lead back to the old
    /// cluster.
    fn store(&self, mut map: SlotMap, cluster_changes: u64) {
        let mut present = self.map();
        if present.cluster_changes() != cluster_changes {
            return;
        }

        map.continue_from(&present);
        let is_other_cluster = map.cluster_changes() != cluster_changes;

        // The old map is large, so it is dropped outside of the lock.
        let _old = mem::replace(&mut *present, map);
        drop(present);

        if is_other_cluster {
            warn!(
                target: log_target::CLUSTER, node = %self.name(),
                "leads to other servers than before, which get all further requests"
            );
        }
    }

    /// Passes the maps of members to `on_map` until that breaks, and returns the connection to that
    /// member. The next one is asked when one has failed or is slow.
    async fn ask_until<R: Connect>(
        &self,
        runtime: &R,
        candidates: Vec<Arc<str>>,
        attempt: &Attempt,
        mut on_map: impl FnMut(SlotMap) -> ControlFlow<()>,
    ) -> Result<R::Connection, Cause> {
        let deadline = attempt.deadline;
        let mut candidates = candidates.into_iter();
        let mut running = FuturesUnordered::new();
        let mut failures = Vec::new();

        while runtime.now() < deadline {
            if let Some(member) = candidates.next() {
                // Until its query has failed in another way, a member is reported as silent.
                let index = failures.len();
                failures.push((Arc::clone(&member), no_connection()));
                running.push(async move { (index, self.ask(runtime, &member, attempt).await) });
            }

            let until = deadline.min(runtime.now().saturating_add(NEXT_MEMBER_DELAY));
            let Some(ended) = timeout::timeout_at(runtime, until, running.next()).await else {
                continue;
            };
            let Some((index, result)) = ended else {
                // No query is running, and no candidate is left.
                break;
            };

            match result {
                Ok((connection, map)) => {
                    let flow = on_map(map);
                    if flow.is_break() {
                        return Ok(connection);
                    }
                }
                Err(cause) => {
                    let (_member, failure) = &mut failures[index];
                    *failure = cause;
                }
            }
        }

        failures.sort_by(|(member, _), (other, _)| member.cmp(other));
        Err(Cause::join(Party::Member, &failures))
    }

    /// Returns the members to ask, from a random one on: so clients spread their queries, and one
    /// with an outdated map is not asked each time. Those of the URL are always among them, because
    /// all others may have been replaced.
    fn candidates(&self, runtime: &impl Runtime) -> Vec<Arc<str>> {
        let in_map = self.map().members().cloned().collect();
        let mut known = rotated(runtime, in_map);
        known.retain(|member| !member.starts_with(UNKNOWN));
        known.truncate(MAX_KNOWN_CANDIDATES);

        let other_seeds = self.seeds.iter().filter(|seed| !known.contains(seed));
        let seeds = rotated(runtime, other_seeds.cloned().collect());
        [known, seeds].concat()
    }

    /// Connects to a member, and returns the connection with that member's map.
    pub(super) async fn ask<R: Connect>(
        &self,
        runtime: &R,
        member: &str,
        attempt: &Attempt,
    ) -> Result<(R::Connection, SlotMap), Cause> {
        let server = self.server(member)?;
        // If DNS fails, the last addresses of the name are dialled. The map is then checked below.
        let attempt = attempt.for_server(OnDnsFailure::UseLastAddresses);
        let connected = server.connect(runtime, &attempt, Purpose::Requests).await;
        let connection = connected.map_err(|cause| explain_refusal(cause, member))?;

        let command = cmd("CLUSTER").arg("SLOTS").to_owned();
        let reply = server.check_reply(connection.call(command).await);
        let reply = reply.map_err(|cause| explain_refusal(cause, member))?;

        let Some(map) = SlotMap::parse(&reply, member) else {
            return Err(Cause::new(CauseKind::UnexpectedReply));
        };
        if map.is_empty() {
            return Err(Cause::described(
                CauseKind::Unreachable,
                "knows no primary with slots",
            ));
        }

        // After a DNS failure, the address that was dialled may belong to another cluster.
        if let Some(dns_failure) = attempt.resolved().failure
            && !self.map().is_same_cluster(&map)
        {
            return Err(dns_failure);
        }
        Ok((connection, map))
    }

    /// Returns a member. Its certificate may also be for the names that it announces, and for the
    /// hosts of the URL.
    fn server(&self, address: &str) -> Result<Server, Cause> {
        let (host, port) =
            host_and_port(address).ok_or_else(|| Cause::new(CauseKind::UnexpectedReply))?;
        if host == UNKNOWN {
            return Err(Problem::NoHost.cause());
        }

        let announced = self.map().names_of(address);
        let seeds = self.seeds.iter().filter_map(|seed| host_and_port(seed));
        let hosts_of_url = seeds.map(|(host, _port)| host);
        let other_names = announced.iter().map(String::as_str).chain(hosts_of_url);
        self.settings.announced(host, port, other_names)
    }
}

/// Returns the members from a random one on.
fn rotated(runtime: &impl Runtime, mut members: Vec<Arc<str>>) -> Vec<Arc<str>> {
    let start = random_seed(runtime).unwrap_or_default() as usize % members.len().max(1);
    members.rotate_left(start);
    members
}

/// Adds what to do to the error of `SELECT` or `CLUSTER SLOTS`.
fn explain_refusal(cause: Cause, member: &str) -> Cause {
    let rejected =
        |advice: &str| cause.restated(CauseKind::Rejected, format!("{}: {advice}", cause.brief()));

    // A cause with a step is from connecting. One without is the reply to `CLUSTER SLOTS`.
    let url = match (cause.problem(), cause.step()) {
        (Problem::ForbiddenCommand, None) => {
            return rejected("give the user the permission +cluster|slots");
        }
        (Problem::NoCluster | Problem::UnknownCommand, None) => {
            format!("redis://{member} for a server outside of a cluster")
        }
        (Problem::NoDatabase, _) => {
            format!(
                "redis+cluster://{member} for database 0; others need cluster-databases of Valkey 9"
            )
        }
        _ => return cause,
    };
    rejected(&format!("write {url}")).with_problem(Problem::WrongUrl)
}

/// How long a map is used until it is asked for again. With the time that the query may take, it
/// must stay below the 30 seconds within which a DNS change is followed.
const MAP_LIFETIME: Duration = Duration::from_secs(20);

/// How long a member may take before another one is asked too.
const NEXT_MEMBER_DELAY: Duration = Duration::from_millis(100);

/// How many members of the last map are asked before those of the URL.
const MAX_KNOWN_CANDIDATES: usize = 4;
