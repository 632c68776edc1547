//! Finds a primary by asking all of its sentinels at the same time.
//!
//! What a node does with its requests during a failover is a rule of its machine: see
//! `rules/failover.rs`.
//!
//! The `redis` crate has a sentinel client too. But it believes the first sentinel that replies,
//! does not listen to events, and opens connections itself, on the runtime that it detects.
//!
//! A *group* follows the sentinels for all nodes on one runtime, which are its *members*. Its
//! *view* is what all sentinels say together, and the *verdict* in it names the primary or says why
//! there is none.

mod group;
mod queries;
mod replies;
pub(super) mod rules;
mod survey;
mod task;
mod warnings;

use std::any::Any;
use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use redis::{Value, cmd};
use redlock_core::{Cause, CauseKind, ConfigError, Instant, Party, Problem, printable};

use self::group::Group;
pub(crate) use self::group::Member;
pub(crate) use self::rules::failover::{FailoverState, ViewChange};
use self::rules::primary::SentinelMachine;
pub(crate) use self::rules::survey::{Agreement, Survey};
pub(crate) use self::rules::{Primary, SentinelVerdict, View, failover_cause};
use super::connect::Purpose;
use super::connect::dial::{Attempt, DIAL_TIMEOUT, Progress, no_connection, within};
use super::connect::server::Server;
use super::connect::url::{is_tls, node_name};
use crate::redis::codec::is_refusal;
use crate::redis::socket::{Connect, Connection as _};
use crate::runtime::{Runtime, fork, lock, timeout};

/// The addresses and settings of the sentinels of one primary.
#[derive(Clone)]
pub(crate) struct Sentinels(Arc<SentinelsInner>);

struct SentinelsInner {
    /// The name of the primary in the sentinels' configuration.
    service: Box<str>,
    sentinels: Vec<Server>,
    /// The settings and credentials for the primary. Its host and port are not used.
    primary: Server,
    /// A sentinel that wants a login, and has none of its own, gets that of the primary.
    shares_login: bool,
    /// The address of the last attempt to connect to the primary, for the message of a timeout.
    last_named: Mutex<Option<Arc<str>>>,
    /// One for each runtime that uses the node.
    groups: Mutex<Vec<Weak<Group>>>,
}

impl Sentinels {
    /// Describes the sentinels that know their primary as `service`. Connections to it have the
    /// settings of `primary`, except host and port. Does no I/O.
    ///
    /// # Errors
    /// [`ConfigError::InvalidNode`] without a sentinel or a name, and for a `primary` that is a
    /// Unix socket.
    pub(crate) fn new(
        service: &str,
        sentinels: Vec<Server>,
        primary: Server,
        shares_login: bool,
    ) -> Result<Self, ConfigError> {
        let invalid = |reason: &str| ConfigError::InvalidNode {
            node: service.into(),
            reason: reason.into(),
        };

        if service.is_empty() {
            return Err(invalid(
                "the name by which the sentinels know the primary is empty",
            ));
        }
        if sentinels.is_empty() {
            return Err(invalid("no sentinel is given"));
        }
        if primary.host_and_port().is_none() {
            return Err(invalid(
                "sentinels name hosts and ports, so the primary cannot be a Unix socket",
            ));
        }

        Ok(Self(Arc::new(SentinelsInner {
            service: service.into(),
            sentinels,
            primary,
            shares_login,
            last_named: Mutex::default(),
            groups: Mutex::default(),
        })))
    }

    /// The name for logs: `service@host:port,host:port`. It does not depend on the order of the
    /// sentinels.
    pub(crate) fn name(&self) -> Arc<str> {
        let mut sentinels: Vec<_> = self.names().collect();
        sentinels.sort();
        sentinels.dedup();
        printable(&format!("{}@{}", self.0.service, sentinels.join(","))).into()
    }

    /// Returns a member of the group that follows the sentinels on the runtime that is running
    /// here. Starts that group if there is none.
    pub(crate) fn join<R: Connect>(&self, runtime: &R) -> Member {
        let mut groups = lock(&self.0.groups);
        if let Some(member) = Self::groups_here(&groups, runtime).find_map(Group::join) {
            return member;
        }

        let machine = SentinelMachine::new(&self.0.service, self.names());
        let here = runtime
            .here()
            .map(|here| Box::new(here) as Box<dyn Any + Send + Sync>);
        let (group, member) = Group::start(self.name(), here, machine);

        groups.retain(|group| group.strong_count() > 0);
        groups.push(Arc::downgrade(&group));
        drop(groups);

        self.spawn_task(runtime, group);
        member
    }

    /// Starts the task that follows the sentinels for a group. The group ends with it.
    fn spawn_task<R: Connect>(&self, runtime: &R, group: Arc<Group>) {
        let sentinels = self.clone();
        let task_runtime = runtime.clone();

        // A runtime that stops drops the task, also before it has run.
        let end_guard = DropGuard::new(Arc::clone(&group), |group| group.end());

        let _ = fork::spawn(runtime, async move {
            task::follow(&task_runtime, &sentinels, &group).await;
            drop(end_guard);
        });
    }

    /// Says which sentinels cannot be asked, and why.
    pub(crate) fn missing(&self) -> Option<Cause> {
        Group::all(&lock(&self.0.groups)).find_map(|group| group.missing())
    }

    pub(super) fn first(&self) -> Option<Server> {
        self.0.sentinels.first().cloned()
    }

    /// Returns the settings and credentials for the primary.
    pub(super) fn settings(&self) -> &Server {
        &self.0.primary
    }

    /// Returns the address of the primary, unless the sentinels have yet to name it.
    pub(super) fn last_named(&self) -> Option<Arc<str>> {
        lock(&self.0.last_named).clone()
    }

    /// Connects to the primary. A connection for push messages waits for the end of a failover. One
    /// for requests may be used for writes, so all sentinels are asked first, and this fails during
    /// a failover.
    pub(super) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        if purpose.is_requests() && attempt.is_first() {
            // The last primary is forgotten, so that a timeout of the sentinels does not name it as
            // the cause.
            *lock(&self.0.last_named) = None;
        }

        let member = self.join(runtime);
        let deadline = attempt.deadline;
        let view = match purpose {
            Purpose::Requests => fresh_view(runtime, &member, deadline).await,
            Purpose::Pushes(_) => {
                let is_final = |view: &View| {
                    matches!(
                        view.verdict,
                        SentinelVerdict::Primary(_) | SentinelVerdict::NoSentinel
                    )
                };
                wait_for_view(runtime, &member, deadline, is_final).await
            }
        };

        let primary = match view.verdict {
            SentinelVerdict::Primary(primary) => primary,
            SentinelVerdict::Failover => return Err(failover_cause(CauseKind::Unreachable)),
            SentinelVerdict::Undecided | SentinelVerdict::NoSentinel => {
                return Err(member.group().read(|it| it.roster().explain()));
            }
        };

        let failure = match self.connect_to(runtime, &primary, attempt, purpose).await {
            Ok(connection) => return Ok(connection),
            Err(cause) => cause,
        };

        // The verdict follows the sentinel with the latest configuration, which may name a server
        // that is gone. If most sentinels name another, that one is tried.
        let of_majority = member
            .group()
            .read(|machine| machine.majority_against(&primary).cloned());
        match of_majority {
            Some(other) => self.connect_to(runtime, &other, attempt, purpose).await,
            None => Err(failure),
        }
    }

    /// Connects to the server that sentinels have named, and checks that it is a primary.
    pub(crate) async fn connect_to<R: Connect>(
        &self,
        runtime: &R,
        primary: &Primary,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        let settings = self.settings();
        let server = settings.announced(&primary.host, primary.port, self.hosts())?;
        let name = node_name(server.client());
        *lock(&self.0.last_named) = Some(Arc::clone(&name));

        let connect = async {
            let connection = server.connect(runtime, attempt, purpose).await?;
            match server.check_reply(connection.call(cmd("ROLE")).await)? {
                Value::Array(role) => match role.first() {
                    Some(Value::BulkString(word)) if word == b"master" => Ok(connection),
                    _ => Err(Problem::NotPrimary.cause()),
                },
                _ => Err(Cause::new(CauseKind::UnexpectedReply)),
            }
        };
        let connected = timeout::timeout_at(runtime, attempt.deadline, connect).await;
        let cause = match connected {
            Some(Ok(connection)) => return Ok(connection),
            Some(Err(cause)) => cause,
            None => no_connection(),
        };

        // If the sentinels use TLS and the primary was dialled without, that may be the cause. But
        // a server that has replied with an error understands us without TLS.
        let sentinels_use_tls = self.0.sentinels.iter().any(|it| is_tls(it.client()));
        let has_replied = cause.kind() == CauseKind::Server;
        let may_need_tls = sentinels_use_tls && !is_tls(server.client()) && !has_replied;
        let advice = if may_need_tls { NO_TLS } else { "" };
        Err(cause.at(Party::Primary, &name).and(advice))
    }

    /// Asks all sentinels. Fails if some of them reply, and others cannot be asked, or if the user
    /// may not ask the replicas.
    pub(crate) async fn check(
        &self,
        runtime: &impl Connect,
        deadline: Instant,
    ) -> Result<(), Cause> {
        let member = self.join(runtime);
        // The view is not needed: asking makes the group note which sentinels are missing.
        fresh_view(runtime, &member, deadline).await;

        // Find out whether the user may send `WAIT`. The caller reports a primary that cannot be
        // reached.
        let connect =
            |attempt| async move { self.connect(runtime, &attempt, Purpose::Requests).await };
        if let Ok(primary) = within(runtime, DIAL_TIMEOUT, &Progress::default(), connect).await {
            // Kvrocks refuses a wait for no replica.
            let reply = primary.call(cmd("WAIT").arg(1).arg(1).to_owned()).await;
            let refusal = self.0.primary.check_reply(reply).err().filter(is_refusal);
            member.set_wait_refusal(runtime.now(), refusal);
        }

        let group = member.group();
        if let Some(missing) = group.missing() {
            return Err(match group.read(SentinelMachine::stale_entries_warning) {
                Some(warning) => missing.and(format!("; {warning}")),
                None => missing,
            });
        }
        group.refusal().map_or(Ok(()), Err)
    }

    /// Returns how long the primary may be silent until most sentinels consider it down, while they
    /// are followed.
    pub(crate) fn down_after(&self) -> Option<Duration> {
        let groups = lock(&self.0.groups);
        let group = Group::all(&groups).last()?;
        group.read(|machine| machine.roster().down_after())
    }

    /// Returns the priority of each replica that the sentinels list, while they are followed.
    pub(crate) fn replica_priorities(&self) -> Option<BTreeMap<Arc<str>, u32>> {
        let groups = lock(&self.0.groups);
        let group = Group::all(&groups).last()?;
        Some(group.read(|machine| machine.roster().replica_priorities()))
    }

    /// Says for each sentinel why it has not named a primary.
    pub(crate) fn explain(&self, runtime: &impl Runtime) -> Option<Cause> {
        let group = Self::groups_here(&lock(&self.0.groups), runtime).last()?;
        Some(group.read(|machine| machine.roster().explain()))
    }

    /// Returns the names of the sentinels of the URL, in its order.
    fn names(&self) -> impl Iterator<Item = Arc<str>> {
        self.0.sentinels.iter().map(|it| node_name(it.client()))
    }

    /// Returns the hosts of the URL. The certificate of a server that they name may be for one of
    /// them.
    fn hosts(&self) -> impl Iterator<Item = &str> {
        let addresses = self.0.sentinels.iter().filter_map(Server::host_and_port);
        addresses.map(|(host, _port)| host)
    }

    /// Returns the groups of the runtime that is running here.
    fn groups_here(
        groups: &[Weak<Group>],
        runtime: &impl Runtime,
    ) -> impl Iterator<Item = Arc<Group>> {
        let here = runtime.here();
        Group::all(groups).filter(move |it| it.runtime() == here.as_ref())
    }
}

/// Returns a view for which all sentinels were asked, or have failed, unless a failover is under
/// way.
async fn fresh_view(runtime: &impl Runtime, member: &Member, deadline: Instant) -> View {
    let now = runtime.now();
    // This asks each sentinel whose last report is too old to rule out a failover at `now`.
    member.cover(now, now);

    let is_final = |view: &View| match view.verdict {
        SentinelVerdict::Failover => true,
        SentinelVerdict::Undecided => false,
        SentinelVerdict::Primary(_) | SentinelVerdict::NoSentinel => {
            view.covered_until.is_some_and(|until| now <= until)
        }
    };
    wait_for_view(runtime, member, deadline, is_final).await
}

/// Returns the first view that `is_final`, or the one at `deadline`.
async fn wait_for_view(
    runtime: &impl Runtime,
    member: &Member,
    deadline: Instant,
    is_final: impl Fn(&View) -> bool,
) -> View {
    loop {
        let Some(view) = member.view(runtime.now()) else {
            // The runtime of the group has stopped.
            return View::default();
        };
        if is_final(&view) {
            return view;
        }

        let changed = timeout::timeout_at(runtime, deadline, member.changed()).await;
        if changed.is_none() {
            return view;
        }
    }
}

const NO_TLS: &str =
    " (without TLS: if it needs TLS as the sentinels do, add primary_like(\"rediss://any\"))";
