//! The subjects that are measured: the bare commands, this library and `rslock`.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, IntoConnectionInfo, RedisResult, Script, Value};
use redlock_tokio::{Config, Manager, Renewal};
use rslock::LockManager;
use tracing::Span;

use crate::failure::Failure;

/// The ttl of every lease.
pub(crate) const TTL: Duration = Duration::from_secs(30);

/// The release of the bare commands.
pub(crate) const COMPARE_AND_DELETE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

#[derive(Clone)]
pub(crate) enum Subject {
    Baseline(Arc<Baseline>),
    Redlock(Manager),
    Rslock(LockManager),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Baseline,
    Redlock,
    Rslock,
}

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::Baseline, Self::Redlock, Self::Rslock];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Baseline => "floor",
            Self::Redlock => "redlock",
            Self::Rslock => "rslock",
        }
    }
}

/// How a task takes its leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Acquire,
    /// The README's call: `run` with renewal. It is in a span, under a subscriber at INFO.
    RunInSpan,
}

impl Call {
    /// Returns the span for a task. Its subscriber is global, so it stays for all later workloads.
    pub(crate) fn span(self) -> Span {
        if self == Self::Acquire {
            return Span::none();
        }

        // Only the first call installs it.
        let _ = tracing_subscriber::fmt().with_writer(io::sink).try_init();
        tracing::info_span!("request")
    }
}

/// Creates a manager with the default settings.
pub(crate) fn manager(urls: &[String]) -> Result<Manager, Failure> {
    Ok(match urls {
        [url] => Manager::single(url.as_str(), Config::default())?,
        urls => Manager::redlock(urls.iter().map(String::as_str), Config::default())?,
    })
}

impl Subject {
    pub(crate) async fn new(kind: Kind, urls: &[String]) -> Result<Self, Failure> {
        Ok(match kind {
            Kind::Baseline => Self::Baseline(Arc::new(Baseline::connect(urls).await?)),
            Kind::Redlock => Self::Redlock(manager(urls)?),
            Kind::Rslock => Self::Rslock(LockManager::new(urls.to_vec())),
        })
    }

    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Baseline(_) => Kind::Baseline,
            Self::Redlock(_) => Kind::Redlock,
            Self::Rslock(_) => Kind::Rslock,
        }
    }

    /// Acquires and releases once, and returns how long each took.
    #[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
    pub(crate) async fn cycle(
        &self,
        call: Call,
        resource: &str,
        stragglers: &mut Stragglers,
    ) -> Result<[Duration; 2], Failure> {
        let started = Instant::now();
        match self {
            Self::Baseline(baseline) => {
                let acquires = baseline.acquire(resource).await?;
                let acquired = started.elapsed();
                let releases = baseline.release(resource).await?;
                *stragglers = [acquires, releases];
                Ok([acquired, started.elapsed() - acquired])
            }
            Self::Redlock(manager) if call == Call::RunInSpan => {
                let lock = manager.lock(resource).auto_renew(Renewal::ThirdOfTtl);
                let acquired = lock.run(async move |_| started.elapsed()).await?;
                Ok([acquired, started.elapsed() - acquired])
            }
            Self::Redlock(manager) => {
                let lease = manager.lock(resource).acquire().await?;
                let acquired = started.elapsed();
                lease.release().await?;
                Ok([acquired, started.elapsed() - acquired])
            }
            Self::Rslock(manager) => {
                let lock = manager
                    .lock(resource.as_bytes(), TTL)
                    .await
                    .map_err(|error| format!("rslock: {error:?}"))?;
                let acquired = started.elapsed();
                manager.unlock(&lock).await;
                Ok([acquired, started.elapsed() - acquired])
            }
        }
    }
}

/// Sends the bare commands to all nodes in parallel, on one multiplexed connection each.
pub(crate) struct Baseline {
    nodes: Vec<MultiplexedConnection>,
    release: Script,
    /// Whether `WAIT 1` follows each `SET`.
    has_wait: bool,
}

impl Baseline {
    pub(crate) async fn connect(urls: &[impl IntoConnectionInfo + Clone]) -> Result<Self, Failure> {
        let release = Script::new(COMPARE_AND_DELETE);
        let mut nodes = Vec::with_capacity(urls.len());
        for url in urls {
            let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
            let client = redis::Client::open(url.clone())?;
            let mut connection = client
                .get_multiplexed_async_connection_with_config(&config)
                .await?;
            release.prepare_invoke().load_async(&mut connection).await?;
            nodes.push(connection);
        }
        Ok(Self {
            nodes,
            release,
            has_wait: false,
        })
    }

    /// Lets a replica confirm each acquire. For one node.
    pub(crate) fn with_wait(self) -> Self {
        Self {
            has_wait: true,
            ..self
        }
    }

    pub(crate) async fn acquire(&self, resource: &str) -> Result<Replies, Failure> {
        let mut command = redis::cmd("SET");
        command
            .arg(resource)
            .arg(TOKEN)
            .arg("NX")
            .arg("PX")
            .arg(30_000);

        if let (true, [connection]) = (self.has_wait, &self.nodes[..]) {
            let mut commands = redis::pipe();
            commands.add_command(command).cmd("WAIT").arg(1).arg(1_000);
            commands.exec_async(&mut connection.clone()).await?;
            return Ok(Replies::new());
        }
        self.until_quorum(command, &Value::Okay).await
    }

    pub(crate) async fn release(&self, resource: &str) -> Result<Replies, Failure> {
        let mut command = redis::cmd("EVALSHA");
        command
            .arg(self.release.get_hash())
            .arg(1)
            .arg(resource)
            .arg(TOKEN);
        self.until_quorum(command, &Value::Int(1)).await
    }

    /// Sends the command to all nodes at once, and waits until a quorum has replied with `expected`. Returns the
    /// replies that have not arrived yet.
    async fn until_quorum(&self, command: Cmd, expected: &Value) -> Result<Replies, Failure> {
        let command = Arc::new(command);
        let mut replies: Replies = (self.nodes.iter())
            .map(|connection| {
                let (mut connection, command) = (connection.clone(), Arc::clone(&command));
                async move { connection.send_packed_command(&command).await }.boxed()
            })
            .collect();
        let mut agreed = 0;
        while let Some(reply) = replies.next().await {
            agreed += usize::from(reply.is_ok_and(|reply| reply == *expected));
            if agreed > self.nodes.len() / 2 {
                return Ok(replies);
            }
        }
        Err("the bare commands did not reach a quorum".into())
    }
}

type Replies = FuturesUnordered<BoxFuture<'static, RedisResult<Value>>>;

/// Replies that a cycle did not wait for. They are kept until the end of the next cycle, because the `redis` crate may
/// not send a command whose future is dropped, and a delete that is not sent leaves its key behind.
pub(crate) type Stragglers = [Replies; 2];

/// Has the length of a lease's token.
pub(crate) const TOKEN: &str = "0123456789abcdef0123456789abcdef01234567";
