//! Checks whether a set of nodes is suitable for leases: asks the servers, and turns their replies into findings.

mod facts;
mod finding;
mod query;
mod rules;
mod texts;
mod trial;

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{join, join_all};
use redis::cmd;
use redlock_core::{
    Cause, CauseKind, Config, Error, Fault, FencingUnsupported, Instant, NotAcquired, Operation,
    Outcome,
};

pub use self::facts::{NodeFacts, Role, ServerFacts};
pub use self::finding::{Finding, FindingKind, Severity};
pub use self::texts::remedy;
pub use self::trial::Trial;
pub(crate) use self::trial::Tried;
use crate::api::lease::Lease;
use crate::api::manager::Manager;
use crate::node::Node;
use crate::runtime::{Runtime, cooperative, fork, lock, timeout};

/// The result of [`Manager::verify`](crate::Manager::verify).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopologyReport {
    /// The problems and risks, errors first.
    pub findings: Vec<Finding>,
    /// What is known of each node, in the order of the configuration.
    pub nodes: Vec<NodeFacts>,
}

impl TopologyReport {
    /// `tried` has the result of the trial lease at each node, which had a fencing token if `fencing` is true.
    pub(crate) fn new(
        nodes: Vec<NodeFacts>,
        tried: &[Tried],
        config: &Config,
        fencing: bool,
    ) -> Self {
        let mut findings = rules::check(&nodes, tried, config, fencing);
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        Self { findings, nodes }
    }

    /// The severity of the worst finding, or `None` if there is none.
    #[must_use]
    pub fn worst(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.severity).max()
    }
}

impl<R: Runtime> Manager<R> {
    /// Checks whether the nodes are suitable for leases, and returns the problems and risks. Takes at most `limit`.
    ///
    /// It acquires, extends and releases a trial lease on each node, and asks each server for its settings. On a cluster
    /// it does so with each primary. It finds:
    /// - nodes on which no lease can be held
    /// - replicas, shards of a cluster, and servers that are given twice under different names
    /// - servers that may evict or forget locks
    /// - slots of a cluster that are being moved
    /// - sentinels that cannot be asked, replicas that are not in sync, and failovers that take longer than a lease lasts
    /// - clocks that differ
    /// - servers that were started less than a ttl ago
    /// - connections that take longer than the operation timeout, with the time of each slow step: the DNS look-up, the TCP
    ///   and TLS handshakes, and the login
    /// - ports that speak TLS although the URL has none, and the reverse. The probe for that sends no password
    ///
    /// Use it when a program starts, and for monitoring. It has its own connections, and leases do not wait for it. The
    /// settings of the manager decide what counts as a problem, and not those of single locks. Behind
    /// [`Node::cluster`](crate::Node::cluster), only one shard is checked.
    ///
    /// The trial lease has its own key, which expires after a few seconds if it cannot be released.
    /// [`verify_with`](Self::verify_with) chooses the key.
    ///
    /// The Redis user needs the permission for `INFO`. Without the permissions for `TIME`, `CONFIG GET` and, on a
    /// cluster, `CLUSTER NODES`, fewer problems are found.
    ///
    /// # Errors
    /// - [`Error::FencingUnsupported`] for `fencing_by_clock` on etcd.
    /// - [`Error::NoRuntime`] if no async runtime runs here.
    /// - [`Error::NoRandomness`] if the operating system has no random bytes for the key.
    pub async fn verify(&self, limit: Duration) -> Result<TopologyReport, Error> {
        self.verify_with(limit, &Trial::default()).await
    }

    /// Does the same as [`verify`](Self::verify) with other settings for the trial lease: for Redis users who may use
    /// only some keys, and for leases with fencing tokens.
    ///
    /// # Errors
    /// - [`Error::FencingUnsupported`] for fencing on several nodes, if a transport does not support it.
    /// - Those of [`verify`](Self::verify).
    pub async fn verify_with(
        &self,
        limit: Duration,
        trial: &Trial,
    ) -> Result<TopologyReport, Error> {
        cooperative(pin!(self.examine_nodes(limit, trial))).await
    }

    async fn examine_nodes(&self, limit: Duration, trial: &Trial) -> Result<TopologyReport, Error> {
        self.check_process()?;
        let (runtime, nodes) = (self.runtime().clone(), Arc::clone(self.nodes()));
        if trial.has_fencing() && nodes.len() > 1 && !nodes.iter().all(Node::supports_extras) {
            return Err(FencingUnsupported { nodes: nodes.len() }.into());
        }
        let deadline = runtime.now().saturating_add(limit);
        let by_clock = nodes.len() > 1 || self.config().fencing_by_clock();
        let refuses_clock = nodes
            .iter()
            .any(|node| node.abilities().refuses_fencing_by_clock);
        if by_clock && refuses_clock && nodes.len() == 1 {
            return Err(FencingUnsupported { nodes: 1 }.into());
        }
        let leases = TrialLeases::new(&runtime, &nodes, limit, trial, by_clock && !refuses_clock)?;
        let (sender, looked) = oneshot::channel();
        let (spawner, operation_timeout) = (runtime.clone(), self.config().operation_timeout());
        // Runs in a task of the runtime, because timers work only there. The task releases the trial leases even if the
        // caller drops its future.
        let look = async move {
            let queries = join_all(
                nodes
                    .iter()
                    .map(|node| query(&runtime, node, deadline, operation_timeout)),
            );
            let (mut facts, tried) = join(queries, leases.hold(&runtime, deadline)).await;
            // `down_after` is known only while the sentinels are followed, so it is read before the trial leases are
            // dropped.
            facts
                .iter_mut()
                .zip(nodes.iter())
                .for_each(|((facts, _), node)| facts.down_after = node.down_after());
            // The caller may have dropped its future.
            let _ = sender.send((facts, tried));
        };
        fork::spawn(&spawner, look).map_err(|_| Error::NoRuntime)?;
        // If the task ends without a result, its runtime has stopped.
        let (nodes, tried) = looked.await.map_err(|oneshot::Canceled| Error::NoRuntime)?;
        let (nodes, slow): (_, Vec<_>) = nodes.into_iter().unzip();
        let mut report = TopologyReport::new(nodes, &tried, self.config(), trial.has_fencing());
        report.findings.extend(slow.into_iter().flatten());
        Ok(report)
    }
}

/// Returns the facts of a node, and a finding if connecting to one of its servers takes longer than `operation_timeout`.
async fn query<R: Runtime>(
    runtime: &R,
    node: &Node,
    deadline: Instant,
    operation_timeout: Duration,
) -> (NodeFacts, Option<Finding>) {
    let slowest = &Mutex::new(None);
    let note_time = || {
        let (time, mut slowest) = (node.time_to_connect(), lock(slowest));
        *slowest = time.max(slowest.take());
    };
    let explain = |cause| node.explain_query_timeout(None, cause);
    let servers = async {
        let primaries = node
            .diagnose_tls(
                runtime,
                deadline,
                within(runtime, deadline, node.primaries()),
            )
            .await;
        let queries = primaries
            .inspect(|_| note_time())
            .map_err(explain)?
            .into_iter()
            .map(|(name, connection)| async {
                let clock = runtime.clone();
                let query = async {
                    let connection = connection.await.inspect(|_| note_time())?;
                    query::query(Arc::new(move || clock.now()), connection).await
                };
                let mut server = node
                    .diagnose_tls(runtime, deadline, within(runtime, deadline, query))
                    .await
                    .map_err(explain);
                if let Ok(server) = &mut server {
                    // The reply came from one shard, but the node reaches all of them.
                    server.shard &= !node.is_cluster();
                }
                (name, server)
            });
        Ok(join_all(queries).await)
    };
    let (servers, check) = join(servers, within(runtime, deadline, node.check())).await;
    let slow = lock(slowest)
        .take()
        .filter(|(time, _)| *time > operation_timeout)
        .map(|(time, steps)| Finding {
            severity: Severity::Warning,
            nodes: vec![Arc::clone(node.name())],
            kind: FindingKind::SlowConnection { time, steps },
        });
    (
        NodeFacts::new(
            Arc::clone(node.name()),
            servers,
            check,
            node.abilities().min_ttl,
        ),
        slow,
    )
}

/// Sends a command on `key`. Returns `None` if the node is not a Redis server.
fn call(
    node: &Node,
    key: &str,
    command: &redis::Cmd,
) -> Option<impl Future<Output = Result<(), Cause>> + Send + 'static + use<>> {
    let (connection, command) = (node.open(key)?, command.clone());
    Some(async { query::call(connection.await?, command).await })
}

async fn within<T>(
    runtime: &impl Runtime,
    deadline: Instant,
    step: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    timeout::timeout_at(runtime, deadline, step)
        .await
        .unwrap_or_else(|| Err(Cause::new(CauseKind::Timeout)))
}

/// One trial lease for each node, all with the same key. If two nodes are one server, the second acquire finds the key
/// taken. A cluster gets one for each primary.
struct TrialLeases<R> {
    nodes: Vec<(Node, Manager<R>)>,
    key: Arc<str>,
    has_fencing: bool,
    ttl: Duration,
}

impl<R: Runtime> TrialLeases<R> {
    fn new(
        runtime: &R,
        nodes: &[Node],
        limit: Duration,
        trial: &Trial,
        by_clock: bool,
    ) -> Result<Self, Error> {
        let key = trial.key()?;

        let ttl = limit.clamp(SHORTEST_TTL, LONGEST_TTL);
        let config = Config::builder()
            .ttl(ttl)
            .operation_timeout((limit / 2).max(Duration::from_millis(1)))
            .wake_on_release(false)
            // The trial takes its fencing token in the same way as the leases of the manager.
            .fencing_by_clock(by_clock)
            .build()?;
        let manager = |node: &Node| {
            let node = node.build_sibling();
            Ok((
                node.clone(),
                Manager::new(runtime.clone(), [node].into(), config.clone())?,
            ))
        };
        let nodes = nodes.iter().map(manager).collect::<Result<_, Error>>()?;
        Ok(Self {
            nodes,
            key: key.into(),
            has_fencing: trial.has_fencing(),
            ttl,
        })
    }

    /// Acquires the leases, and releases them when all nodes have replied.
    async fn hold(&self, runtime: &R, deadline: Instant) -> Vec<Tried> {
        let taken = self.nodes.iter().map(|(node, manager)| async move {
            let keys = within(
                runtime,
                deadline,
                node.key_for_each_primary(Trial::keys_like(&self.key)),
            )
            .await?;
            let leases = keys.into_iter().map(|key| async move {
                (
                    timeout::timeout_at(runtime, deadline, self.acquire(node, manager, &key)).await,
                    key,
                )
            });
            Ok(join_all(leases).await)
        });
        let ended = join_all(taken).await.into_iter().zip(&self.nodes).map(
            |(leases, (node, _))| async move {
                let leases = match leases {
                    Ok(leases) => leases.into_iter(),
                    Err(cause) => return Tried::Failed(Operation::Acquire, cause),
                };
                let tried = join_all(
                    leases.map(|(lease, key)| self.end(runtime, deadline, node, key, lease)),
                )
                .await;
                tried
                    .into_iter()
                    .find(|tried| *tried != Tried::Held)
                    .unwrap_or(Tried::Held)
            },
        );
        join_all(ended).await
    }

    /// Ends the trial with this key. `lease` is `None` if the acquire had no result in time.
    async fn end(
        &self,
        runtime: &R,
        deadline: Instant,
        node: &Node,
        key: String,
        lease: Option<Result<Lease<R>, Tried>>,
    ) -> Tried {
        let tried = match lease {
            Some(Ok(lease)) => self.extend_and_release(runtime, deadline, lease).await,
            Some(Err(tried)) => tried,
            None => Tried::Failed(
                Operation::Acquire,
                node.explain_timeout(Some(&key), Cause::new(CauseKind::Timeout)),
            ),
        };
        if let Some(delete) = self
            .fence(&key)
            .and_then(|fence| call(node, &key, cmd("DEL").arg(&*fence)))
        {
            // If this fails, the counter expires with its ttl.
            let _ = timeout::timeout_at(runtime, deadline, delete).await;
        }
        tried
    }

    /// Returns the counter for the fencing tokens of a key.
    fn fence(&self, key: &str) -> Option<Arc<str>> {
        self.has_fencing.then(|| format!("{key}:fence").into())
    }

    async fn acquire(
        &self,
        node: &Node,
        manager: &Manager<R>,
        key: &str,
    ) -> Result<Lease<R>, Tried> {
        let failed = |error| failed(Operation::Acquire, error);
        let lock = manager.lock(key);
        let Some(fence) = &self.fence(key) else {
            return lock.try_acquire().await.map_err(failed);
        };
        // A counter has no ttl. This one gets a ttl before the acquire, and keeps it when it is incremented. A proposal
        // removes the ttl, so it is set once more.
        let ttl = u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX);
        let with_ttl = || {
            call(
                node,
                key,
                cmd("SET").arg(&**fence).arg(0).arg("PX").arg(ttl),
            )
        };
        let Some(counter) = with_ttl() else {
            return lock.try_acquire().await.map_err(failed);
        };
        counter
            .await
            .map_err(|cause| Tried::Failed(Operation::Acquire, cause))?;
        let lease = lock
            .fencing(Arc::clone(fence))
            .try_acquire()
            .await
            .map_err(failed);
        if manager.config().fencing_by_clock()
            && let Some(counter) = with_ttl()
        {
            // The counter is deleted at the end in any case.
            let _ = counter.await;
        }
        lease
    }

    async fn extend_and_release(&self, runtime: &R, deadline: Instant, lease: Lease<R>) -> Tried {
        let extended = timeout::timeout_at(runtime, deadline, lease.extend(self.ttl)).await;
        let released = timeout::timeout_at(runtime, deadline, lease.release()).await;
        // A key that stays is worse than one that cannot be extended, so the release is checked first.
        let steps = [
            (Operation::Release, released),
            (Operation::Extend, extended),
        ];
        for (operation, step) in steps {
            match step {
                Some(Ok(())) => {}
                Some(Err(error)) => return failed(operation, error),
                None => return Tried::Failed(operation, Cause::new(CauseKind::Timeout)),
            }
        }
        Tried::Held
    }
}

/// Converts the error of a trial lease, which has only one node.
fn failed(operation: Operation, error: Error) -> Tried {
    let (Error::NotAcquired(NotAcquired { quorum, .. })
    | Error::NotExtended(quorum)
    | Error::NotReleased(quorum)) = error
    else {
        return Tried::Failed(
            operation,
            Cause::described(CauseKind::UnexpectedReply, error.to_string()),
        );
    };
    match quorum.nodes.into_iter().next().map(|report| report.outcome) {
        Some(Outcome::No) if operation == Operation::Acquire => Tried::Taken,
        Some(Outcome::Fault(Fault::NotExecuted(cause) | Fault::Unknown(cause))) => {
            Tried::Failed(operation, cause)
        }
        _ => Tried::Failed(operation, Cause::new(CauseKind::Timeout)),
    }
}

/// The limits for the ttl of a trial lease. Its key stays for this long if it cannot be released.
const SHORTEST_TTL: Duration = Duration::from_secs(1);
const LONGEST_TTL: Duration = Duration::from_secs(10);
