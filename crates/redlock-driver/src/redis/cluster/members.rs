//! Connects to the members of a cluster, and asks them for the map of slots.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redis::{Value, cmd};
use redlock_core::{Cause, CauseKind, Instant, Party, Problem};
use tracing::warn;

use super::slot_rules::{SlotMap, UNKNOWN, host_and_port};
use crate::log_target;
use crate::redis::connect::dial::{Attempt, CONNECT_TIMEOUT, DIAL_TIMEOUT, no_connection};
use crate::redis::connect::server::Server;
use crate::redis::connect::url::node_name;
use crate::redis::socket::{Connect, Connection as _, PushSender};
use crate::runtime::{Runtime, lock, random_seed, timeout};

/// The members of one cluster. The nodes of a manager, of its queues and of `verify` share them.
#[derive(Debug)]
pub(crate) struct Members {
    /// The addresses in the URL, sorted.
    seeds: Vec<Arc<str>>,
    /// The settings and credentials for all members. Its host and port are not used.
    pub(in crate::redis) settings: Server,
    map: Box<Mutex<SlotMap>>,
    /// When the map is to be checked next. `None` before the first request.
    check_at: Mutex<Option<Instant>>,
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
            check_at: Mutex::default(),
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

    /// Opens a connection to a primary. Without `primary`, it gets a new map, and returns the connection that brought it.
    pub(in crate::redis) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        primary: Option<&str>,
        attempt: &Attempt,
        pushes: Option<&PushSender>,
    ) -> Result<R::Connection, Cause> {
        let primary = match (primary, pushes) {
            (Some(primary), _) => primary,
            (None, None) => return self.refresh(runtime, attempt).await,
            (None, Some(_)) => {
                return Err(Cause::described(
                    CauseKind::Unreachable,
                    "no shard is known for the key",
                ));
            }
        };
        let connect = || async {
            self.server(primary)?
                .connect(runtime, attempt, pushes)
                .await
        };
        let is_known = || self.map().members.contains_key(primary);
        let was_known = is_known();
        let mut cause = match connect().await {
            Ok(connection) => return Ok(connection),
            Err(cause) => cause,
        };
        // An unreachable primary may have been replaced long ago. Then the requests that wait go to its successor, and do
        // not fail. Of a primary that only a redirect has named, the names for its certificate are missing.
        let lacks_names = cause.kind() == CauseKind::Rejected && !was_known;
        if (cause.kind() == CauseKind::Unreachable || lacks_names) && pushes.is_none() {
            let end = runtime.now().saturating_add(if lacks_names {
                DIAL_TIMEOUT
            } else {
                CONNECT_TIMEOUT / 2
            });
            let _ = self
                .refresh(runtime, &Attempt::until(end.min(attempt.deadline)))
                .await;
        }
        if lacks_names && is_known() {
            cause = match connect().await {
                Ok(connection) => return Ok(connection),
                Err(cause) => cause,
            };
        }
        Err(cause.at(Party::Shard, primary))
    }

    /// Takes the map of the first member that replies.
    pub(crate) async fn refresh<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
    ) -> Result<R::Connection, Cause> {
        let moves = self.map().moves;
        let take = |map| {
            self.take(map, moves);
            true
        };
        self.ask_until(runtime, self.candidates(runtime), attempt, take)
            .await
    }

    /// Returns true once in each [`MAP_LIFETIME`].
    pub(crate) fn begin_check(&self, now: Instant) -> bool {
        let (mut check_at, next) = (lock(&self.check_at), now.saturating_add(MAP_LIFETIME));
        let is_due = now >= *check_at.get_or_insert(next);
        if is_due {
            *check_at = Some(next);
        }
        is_due
    }

    /// Changes to another cluster if a host of the URL leads to one, and none that replies leads to the present one.
    ///
    /// A map of the present cluster is not taken: the host may have been cut off or removed, and not know it.
    pub(crate) async fn follow_url<R: Connect>(&self, runtime: &R, deadline: Instant) {
        let (moves, mut other) = (self.map().moves, None);
        let is_present = |map| {
            let is_present = self.map().is_same_cluster(&map);
            other.get_or_insert(map);
            is_present
        };
        let present = self
            .ask_until(
                runtime,
                rotated(runtime, self.seeds.clone()),
                &Attempt::until(deadline),
                is_present,
            )
            .await;
        if let (Err(_), Some(map)) = (present, other) {
            self.take(map, moves);
        }
    }

    /// Stores a map, unless the URL has led to another cluster since the query began, when the count of such changes was
    /// `moves`. The map would then lead back to the old cluster.
    fn take(&self, mut map: SlotMap, moves: u64) {
        let mut present = self.map();
        if present.moves != moves {
            return;
        }
        let has_moved = !present.is_empty() && !present.is_same_cluster(&map);
        if !has_moved {
            // During a failover, one member may know no primary for slots whose primary works.
            map.fill_gaps(&present);
        }
        map.moves = moves + u64::from(has_moved);
        std::mem::swap(&mut *present, &mut map);
        drop(present);
        if has_moved {
            warn!(
                target: log_target::CLUSTER, node = %self.name(),
                "leads to other servers than before, which get all further requests"
            );
        }
    }

    /// Passes the maps of members to `is_last` until that returns true, and returns the connection to that member. The
    /// next one is asked when one has failed or is slow.
    async fn ask_until<R: Connect>(
        &self,
        runtime: &R,
        candidates: Vec<Arc<str>>,
        attempt: &Attempt,
        mut is_last: impl FnMut(SlotMap) -> bool,
    ) -> Result<R::Connection, Cause> {
        let (mut candidates, deadline) = (candidates.into_iter(), attempt.deadline);
        let (mut running, mut failures) = (FuturesUnordered::new(), Vec::new());
        while runtime.now() < deadline {
            if let Some(member) = candidates.next() {
                let at = failures.len();
                failures.push((Arc::clone(&member), no_connection()));
                running.push(async move { (at, self.ask(runtime, &member, attempt).await) });
            }
            let until = deadline.min(runtime.now().saturating_add(NEXT_MEMBER));
            match timeout::timeout_at(runtime, until, running.next()).await {
                Some(Some((_, Ok((connection, map))))) => {
                    let is_done = is_last(map);
                    if is_done {
                        return Ok(connection);
                    }
                }
                Some(Some((at, Err(cause)))) => failures[at].1 = cause,
                Some(None) => break,
                None => {}
            }
        }
        failures.sort_by(|a, b| a.0.cmp(&b.0));
        Err(Cause::join(Party::Member, &failures))
    }

    /// Returns the members to ask, from a random one on: so clients spread their queries, and one with an outdated map
    /// is not asked each time. Those of the URL are always among them, because all others may have been replaced.
    fn candidates(&self, runtime: &impl Runtime) -> Vec<Arc<str>> {
        let mut known = self.map().members.keys().cloned().collect();
        known = rotated(runtime, known);
        known.retain(|member| !member.starts_with(UNKNOWN));
        known.truncate(MOST_KNOWN);
        let seeds = rotated(
            runtime,
            self.seeds
                .iter()
                .filter(|seed| !known.contains(seed))
                .cloned()
                .collect(),
        );
        [known, seeds].concat()
    }

    async fn ask<R: Connect>(
        &self,
        runtime: &R,
        member: &str,
        attempt: &Attempt,
    ) -> Result<(R::Connection, SlotMap), Cause> {
        let (server, attempt) = (self.server(member)?, &attempt.with_fallback(true));
        let connection = server
            .connect(runtime, attempt, None)
            .await
            .map_err(|it| explain_refusal(it, member))?;
        let reply = connection
            .call(cmd("CLUSTER").arg("SLOTS").to_owned())
            .await
            .and_then(Value::extract_error);
        let reply = reply.map_err(|error| explain_refusal(server.explain_reply(error), member))?;
        match SlotMap::parse(&reply, member) {
            Some(map) if map.is_empty() => Err(Cause::described(
                CauseKind::Unreachable,
                "knows no primary with slots",
            )),
            Some(map) => match attempt.resolved().failure {
                // The last address of a name may belong to another cluster by now.
                Some(cause) if !self.map().is_same_cluster(&map) => Err(cause),
                _ => Ok((connection, map)),
            },
            None => Err(Cause::new(CauseKind::UnexpectedReply)),
        }
    }

    /// Returns a member. Its certificate may also be for the names that it announces, and for the hosts of the URL.
    fn server(&self, address: &str) -> Result<Server, Cause> {
        let (host, port) =
            host_and_port(address).ok_or_else(|| Cause::new(CauseKind::UnexpectedReply))?;
        if host == UNKNOWN {
            return Err(Problem::NoHost.cause());
        }
        let announced = self.map().members.get(address).cloned().unwrap_or_default();
        let of_url = self
            .seeds
            .iter()
            .filter_map(|seed| Some(host_and_port(seed)?.0));
        self.settings.announced(
            host,
            port,
            announced.iter().map(String::as_str).chain(of_url),
        )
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

/// How long a map is used without a check. With the time that the check may take, it must stay below the 30 seconds
/// within which a DNS change is followed.
const MAP_LIFETIME: Duration = Duration::from_secs(20);

/// How long a member may take before another one is asked too.
const NEXT_MEMBER: Duration = Duration::from_millis(100);

/// How many members of the last map are asked before those of the URL.
const MOST_KNOWN: usize = 4;
