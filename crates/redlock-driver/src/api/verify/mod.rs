//! Checks whether a set of nodes is suitable for leases: asks the servers, and turns their replies
//! into findings.
//!
//! Besides reading the settings of each server, it acquires, extends and releases a *trial lease*
//! on a random key there.

mod facts;
mod finding;
mod query;
mod rules;
mod split;
mod texts;
mod trial;

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{join, join_all};
use redlock_core::{
    Cause, CauseKind, Config, Error, Fault, FencingUnsupported, Instant, NotAcquired, Operation,
    Outcome, Problem, Renewal,
};

use self::facts::ServerReport;
pub use self::facts::{NodeFacts, Role, ServerFacts};
pub use self::finding::{Finding, FindingKind, Severity};
pub use self::texts::remedy;
pub use self::trial::Trial;
pub(crate) use self::trial::Tried;
use crate::api::lease::Lease;
use crate::api::manager::Manager;
use crate::node::Node;
use crate::node::transport::Transport as _;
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
    /// `tried` has the result of the trial lease at each node, which had a fencing token if
    /// `fencing` is true. `of_connections` are the findings that do not follow from these.
    pub(crate) fn new(
        mut nodes: Vec<NodeFacts>,
        tried: &[Tried],
        config: &Config,
        fencing: bool,
        of_connections: Vec<Finding>,
    ) -> Self {
        if config.follows_replicas() {
            nodes.iter_mut().for_each(NodeFacts::add_missing_replicas);
        }

        let mut findings = rules::check(&nodes, tried, config, fencing);
        findings.extend(of_connections);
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
    /// Checks whether the nodes are suitable for leases, and returns the problems and risks. Takes
    /// at most `limit`.
    ///
    /// It acquires, extends and releases a trial lease on each node, and asks each server for its
    /// settings. On a cluster it does so with each primary. It finds:
    /// - nodes on which no lease can be held, and the commands that they lack for that
    /// - replicas, shards of a cluster, and servers that are given twice under different names
    /// - a host name or a load balancer that leads to several primaries. That search makes ten
    ///   connections, and fewer if `limit` is less than twenty times the time for one
    /// - sentinels that know too few others for their quorum, or go on naming different primaries.
    ///   After a start or a failover they get 5 s to agree, which `limit` must allow for
    /// - servers that have evicted keys, may evict or forget locks, or drop transactions when they
    ///   restart
    /// - slots of a cluster that are being moved
    /// - sentinels that cannot be asked, replicas that are not in sync, and failovers that take
    ///   longer than a lease lasts
    /// - [protections](crate::Protections) that are off, or that the trial lease has not confirmed
    /// - a plain URL of a server that has replicas, or that sentinels monitor
    /// - clocks that differ
    /// - nodes that reply much more slowly than the majority
    /// - servers that were started less than a ttl ago
    /// - connections that take longer than the operation timeout, with the time of each slow step:
    ///   the DNS look-up, the TCP and TLS handshakes, and the login
    /// - ports that speak TLS although the URL has none, and the reverse. The probe for that sends
    ///   no password
    ///
    /// Use it when a program starts, and for monitoring. It has its own connections, up to four
    /// at a time to each server, and leases do not wait for it. The settings of the manager decide
    /// what counts as a problem, and not those of single locks. Behind
    /// [`Node::cluster`](crate::Node::cluster), only one shard is checked.
    ///
    /// The trial lease has its own key, which expires after a few seconds if it cannot be released.
    /// [`verify_with`](Self::verify_with) chooses the key.
    ///
    /// The Redis user needs the permission for `INFO`. Without the permissions for `TIME`,
    /// `CONFIG GET`, `ACL DRYRUN`, `PUBSUB NUMSUB` and, on a cluster, `CLUSTER NODES`, fewer problems
    /// are found. [`FindingKind::UnreadSettings`] names the settings that were needed.
    ///
    /// # Errors
    /// - [`Error::FencingUnsupported`] for `fencing_by_clock` on etcd.
    /// - [`Error::NoRuntime`] if no async runtime runs here.
    /// - [`Error::NoRandomness`] if the operating system has no random bytes for the key.
    pub async fn verify(&self, limit: Duration) -> Result<TopologyReport, Error> {
        self.verify_with(limit, &Trial::default()).await
    }

    /// Does the same as [`verify`](Self::verify) with other settings for the trial lease: for Redis
    /// users who may use only some keys, and for leases with fencing tokens.
    ///
    /// # Errors
    /// - [`Error::FencingUnsupported`] for fencing on several nodes, if a transport does not
    ///   support it.
    /// - Those of [`verify`](Self::verify).
    pub async fn verify_with(
        &self,
        limit: Duration,
        trial: &Trial,
    ) -> Result<TopologyReport, Error> {
        cooperative(pin!(self.examine_nodes(limit, trial))).await
    }

    /// Queries all nodes and tries a lease at each, in a task, and makes the report.
    async fn examine_nodes(&self, limit: Duration, trial: &Trial) -> Result<TopologyReport, Error> {
        self.check_process()?;
        let by_clock = self.trial_fences_by_clock(trial)?;

        let runtime = self.runtime().clone();
        let nodes = Arc::clone(self.nodes());
        let deadline = runtime.now().saturating_add(limit);
        let operation_timeout = self.config().operation_timeout();
        let leases = TrialLeases::new(self, limit, deadline, trial, by_clock)?;
        let keys: Vec<_> = nodes
            .iter()
            .map(|_| trial.key())
            .collect::<Result<_, _>>()?;

        // Runs in a task of the runtime, because timers work only there. The task releases the
        // trial leases even if the caller drops its future.
        let (sender, examined) = oneshot::channel();
        let examine = async move {
            let queries = nodes
                .iter()
                .zip(keys)
                .map(|(node, key)| examine_node(&runtime, node, key, deadline, operation_timeout));
            let (queried, tried) = join(join_all(queries), leases.hold()).await;
            let (mut facts, findings): (Vec<_>, Vec<_>) = queried.into_iter().unzip();

            // What sentinels report is known only while the node is connected to them, so it is
            // read before `leases` is dropped.
            for (facts, node) in facts.iter_mut().zip(nodes.iter()) {
                facts.down_after = node.down_after();
                facts.replica_priorities = node.replica_priorities().unwrap_or_default();
                facts.protections = node.protections();
                facts.reply_time = node.reply_time();
            }

            // The caller may have dropped its future.
            let _ = sender.send((facts, tried, findings.concat()));
        };
        fork::spawn(self.runtime(), examine).map_err(|_| Error::NoRuntime)?;

        // If the task ends without a result, its runtime has stopped.
        let (facts, tried, findings) = examined.await.map_err(|_| Error::NoRuntime)?;

        let fencing = trial.has_fencing();
        let report = TopologyReport::new(facts, &tried, self.config(), fencing, findings);
        Ok(report)
    }

    /// Returns whether the trial leases propose their fencing tokens from the clock. Fails if the
    /// nodes do not support the fencing that this manager's leases would use.
    fn trial_fences_by_clock(&self, trial: &Trial) -> Result<bool, FencingUnsupported> {
        let nodes = self.nodes();
        let unsupported = FencingUnsupported { nodes: nodes.len() };
        let refuses_clock = self.acquirer().refuses_fencing_by_clock();

        // On several nodes, the client always proposes a number, as an extra of its command.
        if nodes.len() > 1 {
            if trial.has_fencing() && !nodes.supports_extras() {
                return Err(unsupported);
            }
            return Ok(!refuses_clock);
        }

        let by_clock = self.config().fencing_by_clock();
        if by_clock && refuses_clock {
            return Err(unsupported);
        }
        Ok(by_clock)
    }
}

/// Returns the facts of a node, and the findings about its connections. No other client or node may
/// use `key`.
async fn examine_node<R: Runtime>(
    runtime: &R,
    node: &Node,
    key: String,
    deadline: Instant,
    operation_timeout: Duration,
) -> (NodeFacts, Vec<Finding>) {
    let connect_times = Mutex::new(Vec::new());
    let on_connected = || {
        if let Some(time_and_steps) = node.time_to_connect() {
            lock(&connect_times).push(time_and_steps);
        }
    };

    let began = runtime.now();
    let servers = query_servers(runtime, node, &key, deadline, &on_connected);
    let (servers, check) = join(servers, within(runtime, deadline, node.check())).await;
    let query_time = runtime.now().saturating_since(began);

    let slowest = lock(&connect_times).drain(..).max();
    let slow_connection = match slowest {
        Some((time, steps)) if time > operation_timeout => {
            let kind = FindingKind::SlowConnection { time, steps };
            Some(Finding::at(node.name(), Severity::Warning, kind))
        }
        _ => None,
    };

    let name = Arc::clone(node.name());
    let mut facts = NodeFacts::new(name, servers, check, node.abilities().min_ttl);
    facts.can_await_replicas = node.abilities().accepts_replicas;
    facts.has_plain_url = node.has_plain_url();

    // The search comes second, because its connections would slow down the one that is timed, or
    // take its place at a server that is near its `maxclients`.
    let split = split::find_split(runtime, node, &facts, key, query_time, deadline).await;

    (facts, split.into_iter().chain(slow_connection).collect())
}

/// Finds the primaries of a node, and asks each for its facts. Calls `on_connected` after each step
/// that may have opened a connection.
async fn query_servers<R: Runtime>(
    runtime: &R,
    node: &Node,
    key: &str,
    deadline: Instant,
    on_connected: &impl Fn(),
) -> Result<Vec<ServerReport>, Cause> {
    let no_key = None;
    let explain = |cause| node.explain_query_timeout(no_key, cause);

    let find_primaries = within(runtime, deadline, node.primaries());
    // `diagnose_tls` runs a step, and finds out whether it fails because the URL and the port
    // disagree about TLS.
    let primaries = node.diagnose_tls(runtime, deadline, find_primaries).await;
    let primaries = primaries.map_err(explain)?;
    on_connected();

    let queries = primaries.into_iter().map(|(name, connection)| async {
        let clock = runtime.clone();
        let query = within(runtime, deadline, async {
            let connection = connection.await?;
            on_connected();
            query::query(Arc::new(move || clock.now()), connection, key).await
        });
        let mut server = node.diagnose_tls(runtime, deadline, query).await;

        // `shard` reports a server through which some keys cannot be reached. Each primary of a
        // cluster looks like that, but the node of the cluster reaches all of them.
        if node.is_cluster()
            && let Ok(server) = &mut server
        {
            server.shard = false;
        }
        (name, server.map_err(explain))
    });

    Ok(join_all(queries).await)
}

/// Sends a command on `key`. Returns `None` if the node is not a Redis server.
async fn call(node: &Node, key: &str, words: &[&str]) -> Option<Result<(), Cause>> {
    let reply = match node.open(key)?.await {
        Ok(connection) => query::call_server(&connection, words).await,
        Err(cause) => Err(cause),
    };
    Some(reply.map(drop))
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

/// One trial lease for each node, all with the same key. If two nodes are one server, the second
/// acquire finds the key taken. A cluster gets one for each primary.
struct TrialLeases<R> {
    nodes: Vec<TrialNode<R>>,
    key: Arc<str>,
    has_fencing: bool,
    ttl: Duration,
    runtime: R,
    deadline: Instant,
}

/// A node, and a manager that has only that node.
struct TrialNode<R> {
    node: Node,
    manager: Manager<R>,
}

/// The trial at one primary, after its acquire.
struct BegunTrial<R: Runtime> {
    key: String,
    /// `None` if the acquire had no result in time.
    lease: Option<Result<Lease<R>, Tried>>,
}

impl<R: Runtime> TrialLeases<R> {
    /// Makes a manager for each node, with times that fit into `limit`. Nothing is sent yet.
    fn new(
        manager: &Manager<R>,
        limit: Duration,
        deadline: Instant,
        trial: &Trial,
        by_clock: bool,
    ) -> Result<Self, Error> {
        let key = trial.key()?;

        let ttl = limit.clamp(MIN_TTL, MAX_TTL);
        let config = Config::builder()
            .ttl(ttl)
            .operation_timeout((limit / 2).max(Duration::from_millis(1)))
            // A trial makes one attempt, and never waits for a release.
            .wake_on_release(false)
            .auto_renew(Renewal::Off)
            // The trial takes its fencing token in the same way as the leases of the manager.
            .fencing_by_clock(by_clock)
            .build()?;

        let runtime = manager.runtime().clone();
        let mut trial_nodes = Vec::new();
        for node in manager.nodes().iter() {
            let node = node.build_for_trials();
            let manager = Manager::new(runtime.clone(), [node.clone()].into(), config.clone())?;
            trial_nodes.push(TrialNode { node, manager });
        }

        Ok(Self {
            nodes: trial_nodes,
            key: key.into(),
            has_fencing: trial.has_fencing(),
            ttl,
            runtime,
            deadline,
        })
    }

    /// Acquires the leases, and releases them when all nodes have replied.
    async fn hold(&self) -> Vec<Tried> {
        let acquires = self.nodes.iter().map(|at| self.begin_at(at));
        let begun = join_all(acquires).await;

        let ends = begun
            .into_iter()
            .zip(&self.nodes)
            .map(|(trials, at)| self.end_at(&at.node, trials));
        join_all(ends).await
    }

    /// Acquires a lease at each primary of one node. Fails if the primaries cannot be found.
    async fn begin_at(&self, at: &TrialNode<R>) -> Result<Vec<BegunTrial<R>>, Cause> {
        let find_keys = at.node.key_for_each_primary(Trial::keys_like(&self.key));
        let keys = within(&self.runtime, self.deadline, find_keys).await?;

        let trials = keys.into_iter().map(|key| async move {
            let acquire = self.acquire(at, &key);
            let lease = self.in_time(acquire).await;
            BegunTrial { key, lease }
        });
        Ok(join_all(trials).await)
    }

    /// Ends the trials of one node, and returns the first that has not succeeded, if any.
    async fn end_at(&self, node: &Node, trials: Result<Vec<BegunTrial<R>>, Cause>) -> Tried {
        let trials = match trials {
            Ok(trials) => trials,
            Err(cause) => return Tried::Failed(Operation::Acquire, cause),
        };

        let end = |trial| self.end(node, trial);
        let results = join_all(trials.into_iter().map(end)).await;

        let failure = results.into_iter().find(|tried| *tried != Tried::Held);
        failure.unwrap_or(Tried::Held)
    }

    /// Extends and releases the lease of one trial, and deletes its fencing counter.
    async fn end(&self, node: &Node, trial: BegunTrial<R>) -> Tried {
        let BegunTrial { key, lease } = trial;
        let mut tried = match lease {
            Some(Ok(lease)) => self.extend_and_release(lease).await,
            Some(Err(tried)) => tried,
            None => Tried::Failed(
                Operation::Acquire,
                node.explain_timeout(Some(&key), Cause::new(CauseKind::Timeout)),
            ),
        };

        // The error of a script does not name the command that the server lacks.
        if let Tried::Failed(_, cause) = &mut tried
            && cause.problem() == Problem::NotInScripts
            && let Some(missing) = self.missing_commands(node, &key).await
        {
            *cause = cause.clone().and(format!(" (the server lacks {missing})"));
        }

        if let Some(fence) = self.fence(&key) {
            // If this fails, the counter expires with its ttl.
            let _ = self.in_time(call(node, &key, &["DEL", &fence])).await;
        }

        tried
    }

    /// Names the commands of a lease that the server of `key` does not have, if it finds any in time.
    async fn missing_commands(&self, node: &Node, key: &str) -> Option<String> {
        let connection = node.open(key)?;
        let ask = async { Some(query::missing_commands(connection.await.ok()?).await) };

        let missing = self.in_time(ask).await??;
        (!missing.is_empty()).then(|| missing.join(", "))
    }

    /// Returns the output of a step, or `None` if the deadline comes first.
    fn in_time<F: Future>(&self, step: F) -> impl Future<Output = Option<F::Output>> {
        timeout::timeout_at(&self.runtime, self.deadline, step)
    }

    /// Returns the counter for the fencing tokens of a key.
    fn fence(&self, key: &str) -> Option<Arc<str>> {
        self.has_fencing.then(|| format!("{key}:fence").into())
    }

    /// Acquires one trial lease. With fencing, it makes sure that the counter expires.
    async fn acquire(&self, at: &TrialNode<R>, key: &str) -> Result<Lease<R>, Tried> {
        let TrialNode { node, manager } = at;
        let failed = |error| failed(Operation::Acquire, error);
        let lock = manager.lock(key);
        let Some(fence) = &self.fence(key) else {
            return lock.try_acquire().await.map_err(failed);
        };

        // A counter has no ttl. This one gets a ttl before the acquire, and keeps it when it is
        // incremented.
        let ttl = self.ttl.as_millis().to_string();
        let set_counter = ["SET", fence, "0", "PX", &ttl];

        let Some(set) = call(node, key, &set_counter).await else {
            // The node is not Redis, and gets a trial without a counter.
            return lock.try_acquire().await.map_err(failed);
        };
        if let Err(cause) = set {
            return Err(Tried::Failed(Operation::Acquire, cause));
        }

        let lease = lock
            .fencing(Arc::clone(fence))
            .try_acquire()
            .await
            .map_err(failed);

        // A number from the clock replaces the counter and removes its ttl, so it is set once more.
        if manager.config().fencing_by_clock() {
            // The counter is deleted at the end in any case.
            let _ = call(node, key, &set_counter).await;
        }

        lease
    }

    /// Extends a lease, and releases it even if that fails.
    async fn extend_and_release(&self, lease: Lease<R>) -> Tried {
        let extended = self.in_time(lease.extend(self.ttl)).await;
        let released = self.in_time(lease.release()).await;

        // A key that stays is worse than one that cannot be extended, so the release is checked
        // first.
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
        // The node has not replied in time: it was silent, or its reply came too late to count.
        // A timely `No` to an extension or a release is `Error::LockLost`, which returns above.
        Some(Outcome::Silent { .. } | Outcome::NotAwaited | Outcome::Yes | Outcome::No) | None => {
            Tried::Failed(operation, Cause::new(CauseKind::Timeout))
        }
    }
}

/// The limits for the ttl of a trial lease. Its key stays for this long if it cannot be released.
const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(10);
