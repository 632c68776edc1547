//! Executes the commands of leases on a cluster.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use redlock_driver::{
    Cause, CauseKind, Command, CommandExtras, DelayedRelease, Fault, Instant, Intent, Reply, Runtime as _,
    Stream, Transport, Ttl,
};
use tokio::runtime::Handle;

use crate::check::check;
use crate::cluster::{Cluster, Tries};
use crate::keys::{Extensions, Keys, Release, Releases};
use crate::watch::watch;

/// The connection of a manager to a cluster.
pub(crate) struct EtcdTransport {
    cluster: Arc<Cluster>,
    keys: Arc<Keys>,
    extensions: Extensions,
    releases: Arc<Releases>,
}

impl EtcdTransport {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let cluster = Arc::new(cluster);
        let keys = Arc::new(Keys::new(Arc::clone(&cluster)));
        let releases = Arc::new(Releases::new(cluster.runtime().clone(), Arc::clone(&keys)));
        Self { cluster, keys, extensions: Extensions::default(), releases }
    }

    /// `reply` gets the revision at which the key was created, or `None` if it is taken.
    fn acquire(&self, command: &Command, ttl: Ttl, reply: fn(Option<i64>) -> Reply) -> Execution {
        let (keys, end) = (Arc::clone(&self.keys), self.end_of(command));
        let (key, value) = (Arc::clone(&command.key), command.intent.token().to_hex());
        Box::pin(async move {
            let mut tries = Tries::default();
            let created = keys.acquire(key.as_bytes(), value.as_bytes(), ttl, &mut tries, end).await;
            created.map(reply).map_err(|error| tries.into_fault(error.cause))
        })
    }

    fn extend(&self, command: &Command, ttl: Ttl) -> Execution {
        let (keys, end) = (Arc::clone(&self.keys), self.end_of(command));
        let (key, token) = (Arc::clone(&command.key), command.intent.token());
        // Not in the task, because tasks may start in any order.
        let extension = self.extensions.begin(&key, token, ttl);
        Box::pin(async move {
            let (mut tries, value) = (Tries::default(), token.to_hex());
            let extended = keys.extend(key.as_bytes(), value.as_bytes(), &extension, &mut tries, end).await;
            extended.map(yes_or_no).map_err(|error| tries.into_fault(error.cause))
        })
    }

    fn release(&self, command: &Command, delayed: Option<DelayedRelease>) -> Execution {
        let (releases, end) = (Arc::clone(&self.releases), self.end_of(command));
        let release = Release { key: Arc::clone(&command.key), token: command.intent.token(), delayed };
        Box::pin(async move { releases.send(release, end).await.map(yes_or_no) })
    }

    /// Returns a time shortly before the deadline, so that the lease learns why there is no reply.
    fn end_of(&self, command: &Command) -> Instant {
        let now = self.cluster.runtime().now();
        now.saturating_add(command.deadline.saturating_since(now) * 19 / 20)
    }
}

impl Transport for EtcdTransport {
    fn send(&self, command: &Command) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        in_task(match command.intent {
            Intent::SetNxPx { ttl, .. } => {
                self.acquire(command, ttl, |created| created.map_or(Reply::Nil, |_| Reply::Ok))
            }
            // The revision grows with each change of the database, so it needs no counter.
            Intent::FencedAcquire { ttl, .. } => {
                self.acquire(command, ttl, |created| Reply::Int(created.unwrap_or(0)))
            }
            Intent::CompareAndPexpire { ttl, .. } => self.extend(command, ttl),
            Intent::CompareAndDelete { .. } => self.release(command, None),
        })
    }

    fn send_delayed_release(
        &self,
        command: &Command,
        _: &CommandExtras,
        release: DelayedRelease,
    ) -> Option<impl Future<Output = Result<Reply, Fault>> + Send + 'static> {
        Some(in_task(self.release(command, Some(release))))
    }

    fn watch(&self, key: &Arc<str>) -> Option<impl Stream<Item = Option<Vec<u8>>> + Send + 'static> {
        Some(watch(Arc::clone(&self.cluster), key.as_bytes().to_vec()))
    }

    fn always_fences(&self) -> bool {
        true
    }

    fn never_forgets(&self) -> bool {
        true
    }

    /// With the default election timeout of etcd.
    fn min_ttl(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn check(&self) -> impl Future<Output = Result<(), Cause>> + Send + 'static {
        check(Arc::clone(&self.cluster))
    }

    fn close(&self) {
        self.cluster.close();
    }
}

type Execution = BoxFuture<'static, Result<Reply, Fault>>;

/// Runs a command in a task, because dropping its future gives up the reply and not the command.
async fn in_task(execution: Execution) -> Result<Reply, Fault> {
    let closed = || Cause::new(CauseKind::Closed);
    let runtime = Handle::try_current().map_err(|_| Fault::NotExecuted(closed()))?;
    runtime.spawn(execution).await.unwrap_or_else(|_| Err(Fault::Unknown(closed())))
}

fn yes_or_no(yes: bool) -> Reply {
    Reply::Int(yes.into())
}
