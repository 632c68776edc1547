//! A node behind a connection that the user opens and keeps alive.

use std::collections::VecDeque;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, join_all, select};
use futures_util::poll;
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use crate::redis::rules::pipeline::{Batch, CallResult};
use crate::redis::rules::{NodeMachine, UNMANAGED_TIMEOUT};
use crate::redis::socket::Connection;
use crate::request::{OpenReleases, Request, SendOptions};
use crate::runtime::{AnyRuntime, Runtime as _, fork, lock, random_seed, timeout};

/// Runs a [`NodeMachine`] on a user's connection: a connection manager, a cluster's connection, or
/// anything else that is a [`Connection`].
///
/// The future of each request makes its own calls, because such a node also works without a
/// runtime.
pub(crate) struct UnmanagedConnection<C> {
    pub(crate) connection: C,
    /// `None` until the node belongs to a manager. Releases are sent again only then.
    runtime: Option<AnyRuntime>,
    machine: Mutex<Machine>,
}

type Machine = NodeMachine<oneshot::Sender<Result<Reply, Fault>>>;

impl<C: Connection> UnmanagedConnection<C> {
    /// Makes a node of this connection, without I/O.
    pub(crate) fn new(connection: C, runtime: Option<AnyRuntime>) -> Arc<Self> {
        let seed = runtime.as_ref().and_then(|it| random_seed(it).ok());
        let machine = Machine::unmanaged(seed.unwrap_or_default());
        Arc::new(Self {
            connection,
            runtime,
            machine: Mutex::new(machine),
        })
    }

    /// Sends a request when the future is first polled, and resolves to the reply, however late.
    /// Dropping the future gives up the reply, and not the request.
    pub(crate) fn send(
        self: &Arc<Self>,
        request: &Request,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<C> {
        let this = Arc::clone(self);
        let request = request.clone();
        async move {
            let (sender, reply) = oneshot::channel();
            let batch = this.input(|machine, now| {
                machine.send(now, request, sender, SendOptions::default());
                machine.poll_write(now)
            });

            // The reply always comes through the channel. It may come while this call still hangs,
            // if the machine has sent a release a second time.
            match select(pin!(this.execute(batch)), reply).await {
                Either::Left(((), reply)) => reply.await.unwrap_or(Err(CLOSED)),
                Either::Right((reply, _)) => reply.unwrap_or(Err(CLOSED)),
            }
        }
    }

    /// Ends when no release has to be sent again.
    pub(crate) async fn settled(self: Arc<Self>) {
        if let Some(runtime) = &self.runtime {
            timeout::poll_until(runtime, || !lock(&self.machine).has_pending_releases()).await;
        }
    }

    /// Returns the releases that have no final reply.
    pub(crate) fn open_releases(&self) -> OpenReleases {
        lock(&self.machine).open_releases()
    }

    /// Fails all requests, also later ones. The user's connection stays open.
    pub(crate) fn close(self: &Arc<Self>) {
        self.input(Machine::close);
    }

    /// Writes a request, and again in each other syntax that the machine asks for.
    async fn execute(self: &Arc<Self>, mut batch: Option<Batch>) {
        while let Some(Batch { id, commands }) = batch {
            // If the caller drops this future, the machine must learn that no reply will come.
            let abort = DropGuard::new((), |()| {
                self.input(|machine, now| machine.on_aborted(now, id));
            });

            // A connection that fails at the first poll has not taken the commands.
            let mut call = pin!(self.connection.call_all(commands));
            let first_poll = poll!(call.as_mut());
            let at_once = first_poll.is_ready();
            let values = match first_poll {
                Poll::Ready(values) => values,
                Poll::Pending => call.await,
            };
            DropGuard::dismiss(abort);

            batch = self.input(|machine, now| {
                machine.on_replies(now, id, CallResult { values, at_once });
                machine.poll_write(now)
            });
        }
    }

    /// Passes an input to the machine, delivers its replies, and starts a task for its next
    /// timeout.
    fn input<T>(self: &Arc<Self>, input: impl FnOnce(&mut Machine, Instant) -> T) -> T {
        let now = self
            .runtime
            .as_ref()
            .map_or(Instant::EPOCH, AnyRuntime::now);
        let mut machine = lock(&self.machine);
        let before = machine.next_timeout();
        let output = input(&mut machine, now);

        // A timeout needs a task if it is new. So does one that is long overdue: it has lost its
        // task to a runtime that stopped.
        let needs_task = |next: &Instant| {
            before != Some(*next) || now.saturating_since(*next) > TIMER_POLL_INTERVAL
        };
        let timeout = machine.next_timeout().filter(needs_task);

        let mut replies = VecDeque::new();
        machine.take_replies(&mut replies);
        drop(machine);

        for delivery in replies {
            // The caller may have gone away.
            let _ = delivery.sink.send(delivery.reply);
        }

        if let (Some(at), Some(runtime)) = (timeout, &self.runtime) {
            Arc::clone(self).repeat_releases_at(runtime.clone(), at);
        }
        output
    }

    /// Starts a task that waits for the machine's timeout at `at`, and sends the releases that are
    /// due then.
    fn repeat_releases_at(self: Arc<Self>, runtime: AnyRuntime, at: Instant) {
        // Without a runtime, the next input tries again.
        let _ = fork::spawn(&runtime.clone(), async move {
            // The task ends soon after another has taken its place.
            while runtime.now() < at && lock(&self.machine).next_timeout() == Some(at) {
                let wake_at = runtime.now().saturating_add(TIMER_POLL_INTERVAL);
                runtime.sleep_until(at.min(wake_at)).await;
            }
            let batches: Vec<_> = self.input(|machine, now| {
                machine.handle_timeout(now);
                std::iter::from_fn(|| machine.poll_write(now)).collect()
            });

            let calls = join_all(batches.into_iter().map(|batch| self.execute(Some(batch))));
            let deadline = runtime.now().saturating_add(UNMANAGED_TIMEOUT);
            timeout::timeout_at(&runtime, deadline, calls).await;
        });
    }
}

const CLOSED: Fault = Fault::Unknown(Cause::new(CauseKind::Closed));

/// How often a task checks whether its timeout is still the next one. A timeout that is overdue for
/// longer has no task.
const TIMER_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use redis::Value;
    use redlock_core::{Cause, CauseKind};

    use super::*;
    use crate::redis::socket::{Connect as _, ROOM_FOR_ACQUIRES};
    use crate::redis::testing::{FakeConnection, FakeServer, delete, extend, set};

    async fn connected() -> (FakeServer, Arc<UnmanagedConnection<FakeConnection>>) {
        let server = FakeServer::new([]);
        let connection = server.connect(&FakeServer::client()).await.unwrap();
        (server, UnmanagedConnection::new(connection, None))
    }

    async fn resending() -> (FakeServer, Arc<UnmanagedConnection<FakeConnection>>) {
        let (server, node) = connected().await;
        let node = UnmanagedConnection::new(
            node.connection.clone(),
            Some(AnyRuntime::new(server.clone())),
        );
        (server, node)
    }

    #[tokio::test(start_paused = true)]
    async fn sends_once_and_waits_beyond_the_deadline() {
        let (server, node) = connected().await;
        let sent = tokio::spawn(node.send(&set(1, 10)));
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(server.calls(0), ["SET 01"]);
        server.reply(0, 0, Ok(Value::Okay));
        assert_eq!(sent.await.unwrap(), Ok(Reply::Ok));
    }

    /// Two shards of a cluster in turn, one of which takes no scripts. Neither gets a digest that
    /// only the other may know.
    #[tokio::test(start_paused = true)]
    async fn servers_behind_the_connection_may_differ() {
        let (server, node) = connected().await;
        let mut calls = 0;
        let mut expected = Vec::new();
        let denied: &[u8] = b"-NOPERM no right to run 'eval'\r\n";
        let turns: [&[(&str, &[u8])]; 5] = [
            &[("EVAL 01", b":1\r\n")],
            &[("EVAL 01", b":1\r\n")],
            &[("EVAL 01", denied), ("DELIFEQ 01", b":1\r\n")],
            &[
                ("DELIFEQ 01", b"-ERR unknown command 'DELIFEQ'\r\n"),
                ("DELEX 01", b":1\r\n"),
            ],
            &[
                ("DELEX 01", b"-ERR unknown command 'DELEX'\r\n"),
                ("EVAL 01", b":1\r\n"),
            ],
        ];
        for turn in turns {
            let sent = tokio::spawn(node.send(&delete(1, 10)));
            for (call, reply) in turn {
                tokio::task::yield_now().await;
                expected.push(*call);
                assert_eq!(server.calls(0), expected);
                server.reply(0, calls, redis::parse_redis_value(reply));
                calls += 1;
            }
            assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
        }
    }

    /// The connection may have reconnected by itself. A proxy that closed it at the command would
    /// do so again.
    #[tokio::test(start_paused = true)]
    async fn syntax_at_which_the_connection_broke_is_avoided() {
        let (server, node) = connected().await;
        let sent = tokio::spawn(node.send(&delete(1, 10)));
        tokio::task::yield_now().await;
        server.hang_up(0);
        assert_matches!(sent.await.unwrap(), Err(Fault::Unknown(_)));
        let again = tokio::spawn(node.send(&delete(1, 10)));
        tokio::task::yield_now().await;
        server.reply(0, 1, Ok(Value::Int(1)));
        assert_eq!(again.await.unwrap(), Ok(Reply::Int(1)));
        assert_eq!(server.calls(0), ["EVAL 01", "EVALSHA 01"]);
    }

    #[tokio::test(start_paused = true)]
    async fn broken_connection_stays_in_use() {
        let (server, node) = connected().await;
        let sent = tokio::spawn(node.send(&set(1, 10)));
        tokio::task::yield_now().await;
        server.hang_up(0);
        let lost = Cause::with_detail(CauseKind::Disconnected, "broken pipe");
        assert_eq!(sent.await.unwrap(), Err(Fault::Unknown(lost)));
        let again = tokio::spawn(node.send(&set(2, 10)));
        tokio::task::yield_now().await;
        server.reply(0, 1, Ok(Value::Nil));
        assert_eq!(again.await.unwrap(), Ok(Reply::Nil));
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_commands_are_bounded() {
        let (_bench, node) = connected().await;
        let _sent: Vec<_> = (0..ROOM_FOR_ACQUIRES)
            .map(|_| tokio::spawn(node.send(&extend(1, 10))))
            .collect();
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
        }
        let overloaded = Some(Err(Fault::NotExecuted(Cause::new(CauseKind::Overloaded))));
        assert_eq!(node.send(&set(2, 10)).now_or_never(), overloaded);
        assert_eq!(node.send(&delete(1, 10)).now_or_never(), None);
    }

    async fn after(millis: u64) {
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn delete_is_sent_until_it_has_a_reply() {
        let (server, node) = resending().await;
        let sent = tokio::spawn(node.send(&delete(1, 1_000)));
        after(1).await;
        for number in 1..=4 {
            assert_eq!(server.calls(0).len(), number);
            server.hang_up(0);
            after(6_000).await;
        }
        sent.await.unwrap().unwrap_err();
        assert!(Arc::clone(&node).settled().now_or_never().is_none());
        server.reply(0, 4, Ok(Value::Int(0)));
        after(6_000).await;
        assert!(Arc::clone(&node).settled().now_or_never().is_some());
        assert_eq!(server.calls(0).len(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn delete_is_sent_again_only_while_its_key_can_exist() {
        let (server, node) = resending().await;
        let refused = tokio::spawn(node.send(&set(1, 1_000)));
        after(1).await;
        server.reply(0, 0, redis::parse_redis_value(b"-MOVED 1 host:1\r\n"));
        refused.await.unwrap().unwrap();
        let sent = [
            tokio::spawn(node.send(&delete(1, 1_000))),
            tokio::spawn(node.send(&delete(2, 1_000))),
        ];
        after(1).await;
        server.hang_up(0);
        for sent in sent {
            sent.await.unwrap().unwrap_err();
        }
        after(100).await;
        assert_eq!(server.calls(0).len(), 4, "one of the two again");
        after(75_000).await;
        assert!(Arc::clone(&node).settled().now_or_never().is_some());
    }
}
