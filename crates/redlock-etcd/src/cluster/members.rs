//! Sends a request to one member, if that member belongs to our cluster.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redlock_driver::{Cause, CauseKind, ConnectStep, Instant, Problem, Runtime as _};
use redlock_tokio::Tokio;
use tonic::transport::Endpoint;

use super::choice::{Choice, majority};
use super::connection::Connection;
use super::connector::Connector;
use super::deadline::Deadline;
use super::error::TryError;
use super::member::Member;
use super::schedule::reply_timeout;
use crate::api::{AuthToken, Call, ClusterId};
use crate::tls::Tls;

/// All addresses of the node.
pub(super) struct Members {
    runtime: Tokio,
    all: Vec<Member>,
    choice: Mutex<Choice>,
}

/// Where and until when one copy of a request is sent.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) member: usize,
    pub(super) deadline: Deadline,
    /// The other members have had time to reply to the request. Only then can a client that was
    /// idle know that its cluster is still gone.
    pub(super) were_others_asked: bool,
}

impl Target {
    /// Makes the target of a request that goes to no other member.
    pub(super) fn only(member: usize, end: Instant) -> Self {
        Self {
            member,
            deadline: end.into(),
            were_others_asked: false,
        }
    }
}

impl Members {
    pub(super) fn new(runtime: &Tokio, endpoints: Vec<Endpoint>, tls: &Arc<Tls>) -> Self {
        let connector = |endpoint| Connector::new(runtime.clone(), endpoint, Arc::clone(tls));
        Self {
            runtime: runtime.clone(),
            all: endpoints
                .into_iter()
                .map(connector)
                .map(Member::new)
                .collect(),
            choice: Mutex::default(),
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the name of each member: its host and port.
    pub(super) fn names(&self) -> impl Iterator<Item = String> + '_ {
        self.all.iter().map(|member| member.name().to_owned())
    }

    pub(super) fn close(&self) {
        self.all.iter().for_each(Member::close);
    }

    /// Sends a request to one member, and returns the reply.
    pub(super) async fn call<C: Call>(
        &self,
        target: Target,
        request: &C,
        token: &AuthToken,
    ) -> Result<C::Reply, TryError> {
        let send = |connection: Arc<Connection>| async move {
            let deadline = Some(target.deadline);
            let reply = connection
                .call(request.clone(), token.clone(), deadline)
                .await?;

            // Behind a proxy, the cluster can change while the connection stays.
            if let Some(id) = C::cluster_id(&reply) {
                self.check_id(id, &connection, target)
                    .map_err(TryError::unknown)?;
                self.choice().on_reply(id);
            }
            Ok(reply)
        };
        self.with_connection(target, send).await
    }

    /// Calls `send` with the connection to a member of our cluster. If that turns out to be closed,
    /// calls it once more with a new one.
    pub(super) async fn with_connection<T, F: Future<Output = Result<T, TryError>>>(
        &self,
        target: Target,
        send: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, TryError> {
        let mut is_repeated = false;

        loop {
            let connection = self.connection(target).await?;
            let result = send(Arc::clone(&connection)).await;

            match &result {
                Err(error) if !error.is_reply() => {
                    let was_closed = connection.is_retired() && !error.may_be_executed();
                    if was_closed && !is_repeated {
                        is_repeated = true;
                        continue;
                    }
                }
                Ok(_) | Err(_) => {
                    if let Some(id) = connection.cluster_id() {
                        self.choice().on_reply(id);
                    }
                }
            }
            return result;
        }
    }

    /// If all members are being connected to, adds the furthest step of that to a timeout.
    pub(super) fn explain(&self, cause: Cause) -> Cause {
        match self.connect_step() {
            Some(step) if cause.kind() == CauseKind::Timeout => {
                Problem::StillConnecting.cause().waiting_for(Some(step))
            }
            _ => cause,
        }
    }

    /// Returns the furthest step of connecting, if all members are being connected to.
    pub(super) fn connect_step(&self) -> Option<ConnectStep> {
        let steps: Option<Vec<_>> = self.all.iter().map(Member::step).collect();
        steps?.into_iter().max()
    }

    /// Returns the connection to a member, unless it leads to another cluster. Errors of etcd name
    /// no cluster, so it is not enough to check replies.
    async fn connection(&self, target: Target) -> Result<Arc<Connection>, TryError> {
        // The choice needs all members. Their addresses are then known in an outage of DNS too.
        if !self.choice().is_made() {
            self.all.iter().for_each(Member::begin_connecting);
        }

        let connection = self.all[target.member].connection().await?;
        let Some(id) = connection.cluster_id() else {
            return Ok(connection);
        };

        let may_be_outnumbered = self.len() > 2;
        if may_be_outnumbered && !self.choice().is_made() {
            self.choose(target.deadline.end).await?;
        }
        self.check_id(id, &connection, target)
            .map_err(TryError::not_sent)?;
        Ok(connection)
    }

    /// Chooses the cluster to which most addresses lead. Those that are late do not count, because
    /// one member is enough to use a cluster.
    async fn choose(&self, end: Instant) -> Result<(), TryError> {
        let now = self.runtime.now();
        let late = self
            .runtime
            .sleep_until(now.saturating_add(reply_timeout(now, end)));
        let connections: FuturesUnordered<_> = self.all.iter().map(Member::connection).collect();
        let mut connections = Box::pin(connections.take_until(late));

        let mut ids = Vec::new();
        while let Some(connection) = connections.next().await {
            ids.extend(connection.ok().and_then(|it| it.cluster_id()));
            if majority(&ids).is_some_and(|(_, count)| 2 * count > self.len()) {
                break;
            }
        }

        let (id, _) = majority(&ids).ok_or_else(|| TryError::not_sent(other_cluster()))?;
        self.choice().on_reply(id);
        Ok(())
    }

    /// Fails unless the cluster to which a connection leads is ours, or becomes it.
    fn check_id(
        &self,
        id: ClusterId,
        connection: &Connection,
        target: Target,
    ) -> Result<(), Cause> {
        // While DNS gives no answer, the last address of a member may belong to any cluster.
        let dns_failure = connection.dns_failure();
        let may_change = target.were_others_asked && dns_failure.is_none();
        if self.choice().on_found(id, may_change, self.runtime.now()) {
            return Ok(());
        }

        if connection.age() >= RECONNECT_INTERVAL {
            connection.retire();
        }
        Err(dns_failure.cloned().unwrap_or_else(other_cluster))
    }

    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn other_cluster() -> Cause {
    let text = "an address leads to another etcd cluster";
    Cause::described(CauseKind::UnexpectedReply, text).with_problem(Problem::OtherCluster)
}

/// How often an address that leads to another cluster gets a new connection, while requests need
/// it.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
