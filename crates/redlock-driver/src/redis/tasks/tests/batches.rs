//! Commands are written in batches and in order, and each gets a result, even when the connection
//! breaks.

use std::assert_matches;
use std::sync::Mutex;

use redlock_core::{CommandId, Instant};

use super::*;
use crate::request::{ReplySink, RequestId, SendOptions};
use crate::runtime::lock;

/// Keeps the replies to all commands, in their order.
#[derive(Debug, Default)]
struct Replies(Mutex<Vec<(u64, Result<Reply, Fault>)>>);

impl ReplySink for Replies {
    fn on_reply(self: Arc<Self>, _: Instant, id: CommandId, reply: Result<Reply, Fault>) -> usize {
        lock(&self.0).push((id.get(), reply));
        1
    }
}

struct Rig {
    server: FakeServer,
    connection: Arc<ManagedConnection<FakeServer>>,
    sink: Arc<Replies>,
}

impl Rig {
    /// Makes a node that is connected and has sent nothing.
    async fn new(dials: impl IntoIterator<Item = FakeDial>) -> Self {
        let (server, connection) = rig(dials);
        let rig = Self {
            server,
            connection,
            sink: Arc::default(),
        };
        // The second request comes during the first dial, so another dial follows if that fails.
        (0..2).for_each(|_| rig.connection.cancel(rig.send(0, &set(0, 100))));
        after(50).await;
        rig
    }

    /// Sends without letting other tasks run.
    fn send(&self, id: u64, request: &Request) -> RequestId {
        let request = Request {
            id: CommandId::new(id),
            ..request.clone()
        };
        self.connection
            .send(
                Instant::EPOCH,
                request,
                Arc::<Replies>::clone(&self.sink),
                SendOptions::default(),
            )
            .unwrap()
    }

    fn replies(&self) -> Vec<(u64, Result<Reply, Fault>)> {
        std::mem::take(&mut *lock(&self.sink.0))
    }
}

fn parse(line: &str) -> Value {
    redis::parse_redis_value(line.as_bytes()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn lone_command_is_written_at_once() {
    let rig = Rig::new([]).await;
    rig.send(1, &set(1, 100));
    assert_eq!(rig.server.calls(0), ["SET 01"]);
    rig.server.reply(0, 0, Ok(Value::Okay));
    settle().await;
    assert_eq!(rig.replies(), [(1, Ok(Reply::Ok))]);
    rig.send(2, &set(2, 100));
    assert_eq!(rig.server.calls(0).len(), 2, "the next one is too");
}

#[tokio::test(start_paused = true)]
async fn queued_commands_are_written_together_in_order() {
    let rig = Rig::new([]).await;
    for number in 1..=5 {
        rig.send(u64::from(number), &set(number, 100));
    }
    assert_eq!(rig.server.calls(0), ["SET 01"]);
    settle().await;
    assert_eq!(rig.server.batches(), [1, 4]);
    assert_eq!(
        rig.server.calls(0),
        ["SET 01", "SET 02", "SET 03", "SET 04", "SET 05"]
    );
    rig.send(6, &delete(5, 100));
    settle().await;
    assert_eq!(
        rig.server.batches(),
        [1, 4, 1],
        "writing does not wait for replies"
    );

    let values = [
        parse("+OK\r\n"),
        parse("$-1\r\n"),
        parse("-READONLY no\r\n"),
        parse("+OK\r\n"),
        parse("+OK\r\n"),
    ];
    for (call, reply) in values.into_iter().enumerate() {
        rig.server.reply(0, call, Ok(reply));
    }
    settle().await;
    let replies = rig.replies();
    assert_eq!(
        replies.iter().map(|(id, _)| *id).collect::<Vec<_>>(),
        [1, 2, 3, 4, 5]
    );
    assert_eq!(replies[1].1, Ok(Reply::Nil));
    assert_matches!(
        &replies[2].1,
        Ok(Reply::Error(error)) if error.code() == "READONLY",
        "{replies:?}"
    );
    assert_eq!(
        replies[4].1,
        Ok(Reply::Ok),
        "an error concerns only its own command"
    );
}

/// Yields once, so that each task that is ready runs once.
async fn turn() {
    let mut polled = false;
    let yields = |cx: &mut std::task::Context<'_>| {
        if std::mem::replace(&mut polled, true) {
            return std::task::Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    };
    std::future::poll_fn(yields).await;
}

/// Sends one command and then a batch of `count`. All replies arrive, and none is delivered yet.
async fn answered(rig: &Rig, count: u8) {
    for number in 0..=count {
        rig.send(u64::from(number), &set(number, 100));
    }
    settle().await;
    assert_eq!(rig.server.batches(), [1, usize::from(count)]);
    for call in 0..=count {
        rig.server.reply(0, call.into(), Ok(Value::Okay));
    }
    assert!(rig.replies().is_empty());
}

#[tokio::test(start_paused = true)]
async fn callers_are_woken_a_few_at_a_time() {
    // In its own task, because a runtime polls the future of `block_on` less often than its tasks.
    tokio::spawn(wake_some_at_a_time()).await.unwrap();
}

async fn wake_some_at_a_time() {
    let rig = Rig::new([]).await;
    answered(&rig, 50).await;
    let mut woken = 0;
    while woken < 51 {
        turn().await;
        let now = rig.replies().len();
        assert!(now <= 51 / 4, "{now} at once");
        if now > 0 && woken == 0 {
            rig.send(100, &set(100, 100));
            rig.send(101, &set(101, 100));
        }
        woken += now;
        assert!(
            woken < 51 || rig.server.calls(0).len() == 53,
            "both are written before the last callers are woken"
        );
    }
}

#[test]
fn stopped_driver_delivers_the_replies_that_it_has() {
    let runtime = paused();
    let rig = runtime.block_on(async {
        let rig = Rig::new([]).await;
        answered(&rig, 50).await;
        turn().await;
        rig
    });
    let delivered = rig.replies().len();
    drop(runtime);
    let replies = rig.replies();
    assert_eq!(
        delivered
            + replies
                .iter()
                .filter(|(_, reply)| *reply == Ok(Reply::Ok))
                .count(),
        51,
        "{replies:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn rejected_command_of_a_batch_is_sent_again_by_itself() {
    let rig = Rig::new([]).await;
    rig.send(0, &fenced(9, 100));
    rig.server.reply(0, 0, Ok(Value::Int(6)));
    settle().await;
    rig.replies();
    rig.send(1, &set(1, 100));
    rig.send(2, &fenced(2, 100));
    rig.send(3, &fenced(3, 100));
    rig.send(4, &delete(3, 100));
    settle().await;
    assert_eq!(
        rig.server.calls(0)[1..],
        ["SET 01", "EVALSHA 02", "EVALSHA 03", "EVAL 03"]
    );
    rig.server.reply(0, 1, Ok(Value::Okay));
    rig.server
        .reply(0, 2, Ok(parse("-NOSCRIPT No matching script\r\n")));
    rig.server
        .reply(0, 3, Ok(parse("-NOSCRIPT No matching script\r\n")));
    rig.server.reply(0, 4, Ok(Value::Int(0)));
    settle().await;
    // The last acquire is not sent again, because its delete would come first.
    assert_eq!(rig.server.calls(0)[5..], ["EVAL 02"]);
    rig.server.reply(0, 5, Ok(Value::Int(7)));
    settle().await;
    let replies = rig.replies();
    assert_eq!(
        replies.iter().map(|(id, _)| *id).collect::<Vec<_>>(),
        [1, 3, 4, 2]
    );
    assert_eq!(
        (&replies[2].1, &replies[3].1),
        (&Ok(Reply::Int(0)), &Ok(Reply::Int(7)))
    );
}

#[tokio::test(start_paused = true)]
async fn cancelled_command_is_not_written() {
    let rig = Rig::new([]).await;
    let first = rig.send(1, &set(1, 100));
    let second = rig.send(2, &set(2, 100));
    rig.send(3, &set(3, 100));
    rig.connection.cancel(first);
    rig.connection.cancel(second);
    settle().await;
    assert_eq!(rig.server.calls(0), ["SET 01", "SET 03"]);
    rig.server.reply(0, 0, Ok(Value::Okay));
    rig.server.reply(0, 1, Ok(Value::Okay));
    settle().await;
    assert_eq!(rig.replies(), [(3, Ok(Reply::Ok))]);
}

#[tokio::test(start_paused = true)]
async fn closing_tells_written_commands_from_unwritten_ones() {
    let rig = Rig::new([]).await;
    rig.send(1, &set(1, 100));
    rig.send(2, &set(2, 100));
    let cause = Cause::new(CauseKind::Closed);
    rig.connection.close();
    assert_eq!(
        rig.replies(),
        [
            (1, Err(Fault::Unknown(cause.clone()))),
            (2, Err(Fault::NotExecuted(cause.clone())))
        ]
    );
    settle().await;
    assert_eq!(rig.server.calls(0), ["SET 01"]);
    rig.send(3, &set(3, 100));
    assert_eq!(rig.replies(), [(3, Err(Fault::NotExecuted(cause)))]);
}

#[tokio::test(start_paused = true)]
async fn broken_connection_leaves_a_batch_unknown() {
    let rig = Rig::new([]).await;
    for number in 1..=3 {
        rig.send(u64::from(number), &set(number, 100));
    }
    settle().await;
    rig.server.reply(0, 0, Ok(Value::Okay));
    rig.server.hang_up(0);
    settle().await;
    let replies = rig.replies();
    assert_eq!(replies[0], (1, Ok(Reply::Ok)));
    assert!(
        replies[1..]
            .iter()
            .all(|(_, reply)| matches!(reply, Err(Fault::Unknown(_)))),
        "{replies:?}"
    );
    assert_eq!(replies.len(), 3);
}

#[test]
fn requests_fail_when_their_runtime_stops_and_close_drops_its_connection() {
    let runtime = paused();
    let rig = runtime.block_on(async {
        let rig = Rig::new([]).await;
        rig.send(1, &set(1, 100));
        settle().await;
        rig
    });
    drop(runtime);
    assert_matches!(&*rig.replies(), [(1, Err(Fault::Unknown(_)))]);

    rig.connection.close();
    assert_eq!(rig.server.dropped(), 1);
}

#[tokio::test(start_paused = true)]
async fn dropped_connection_ends_its_driver() {
    let rig = Rig::new([]).await;
    settle().await;
    let Rig {
        server, connection, ..
    } = rig;
    drop(connection);
    settle().await;
    assert_eq!(server.dropped(), 1);
}

#[tokio::test(start_paused = true)]
async fn delete_that_a_joined_script_has_missed_is_sent_by_itself() {
    let rig = Rig::new([]).await;
    rig.send(1, &delete(1, 100));
    rig.server.reply(0, 0, Ok(Value::Int(1)));
    settle().await;
    let send = |numbers: std::ops::RangeInclusive<u8>| {
        rig.send(2, &set(2, 100));
        for number in numbers {
            rig.send(u64::from(number), &delete(number, 100));
        }
    };
    send(3..=7);
    settle().await;
    assert_eq!(rig.server.calls(0)[1..], ["SET 02", "EVAL 03"]);
    rig.server.reply(0, 1, Ok(Value::Okay));
    rig.server
        .reply(0, 2, Ok(parse("*5\r\n:1\r\n:0\r\n:1\r\n:0\r\n:1\r\n")));
    settle().await;
    assert_eq!(
        rig.replies()[2..]
            .iter()
            .map(|(id, _)| *id)
            .collect::<Vec<_>>(),
        [3, 5, 7]
    );
    assert_eq!(rig.server.calls(0)[3..], ["EVALSHA 04", "EVALSHA 06"]);

    // One key exists: a proxy has sent the script to a server that has only some of the keys.
    rig.server.reply(0, 3, Ok(Value::Int(0)));
    rig.server.reply(0, 4, Ok(Value::Int(1)));
    settle().await;
    assert_eq!(
        rig.replies(),
        [(4, Ok(Reply::Int(0))), (6, Ok(Reply::Int(1)))]
    );
    send(8..=11);
    settle().await;
    assert_eq!(
        rig.server.calls(0)[6..],
        ["EVALSHA 08", "EVALSHA 09", "EVALSHA 0a", "EVALSHA 0b"]
    );
}

/// The earlier connections had no reply.
#[tokio::test(start_paused = true)]
async fn after_a_failure_one_command_tests_the_server() {
    for replies_arrive in [true, false] {
        let rig = Rig::new([FakeDial::Refuse]).await;
        for number in 1..=3 {
            rig.send(u64::from(number), &set(number, 100));
        }
        rig.send(4, &delete(1, 100));
        settle().await;
        assert_eq!(rig.server.calls(0), ["SET 01"]);
        if replies_arrive {
            rig.server.reply(0, 0, Ok(Value::Okay));
            settle().await;
            assert_eq!(rig.server.calls(0)[1..], ["SET 02", "SET 03", "EVAL 01"]);
        } else {
            after(50).await;
            let replies = rig.replies();
            let not_executed = replies
                .iter()
                .filter(|it| matches!(it.1, Err(Fault::NotExecuted(_))));
            assert_eq!(not_executed.map(|it| it.0).collect::<Vec<_>>(), [2, 3]);
            assert_eq!(
                rig.server.calls(0)[1..],
                ["EVAL 01"],
                "a delete follows its acquire"
            );
        }
    }
}

/// A stopped runtime accepts tasks and drops them at once.
#[test]
fn request_is_returned_where_no_runtime_runs() {
    let (server, node) = rig([]);
    let (stopped, sink) = (paused().handle().clone(), Arc::<Replies>::default());
    for enters in [false, true] {
        let _entered = enters.then(|| stopped.enter());
        let returned = node.send(
            Instant::EPOCH,
            set(1, 100),
            Arc::<Replies>::clone(&sink),
            SendOptions::default(),
        );
        assert_eq!(returned, Err(set(1, 100).into()));
    }
    assert!(lock(&sink.0).is_empty());
    assert_eq!(server.dialled(), 0);
}

#[tokio::test(start_paused = true)]
async fn deadline_shorter_than_a_round_trip_costs_no_connection() {
    let rig = Rig::new([]).await;
    let options = SendOptions {
        reply_timeout: Duration::from_millis(500),
        ..SendOptions::default()
    };
    rig.connection
        .send(Instant::EPOCH, set(1, 55), rig.sink, options)
        .unwrap();
    after(449).await;
    assert_eq!(rig.server.dialled(), 1);
    after(1).await;
    assert_eq!(rig.server.dialled(), 2);
}
