//! What the scripts of a queue need of a node, beyond what leases need.

use redlock_core::{Token, Ttl};

use super::*;
use crate::api::manager::Manager;
use crate::api::queue::{ClaimCall, ClaimScripts, LuaScript, QueueScript, ScriptRunner};
use crate::node::{IntoNode, Node};
use crate::redis::socket::Connect as _;

static SCRIPT: LuaScript = LuaScript::new(QueueScript::Counts, "return 1", |_| Ok(Reply::Int(1)));

fn runner(server: &FakeServer, node: impl IntoNode<FakeServer>) -> ScriptRunner<FakeServer> {
    Manager::single_on(server.clone(), node, redlock_core::Config::default())
        .unwrap()
        .script_runner()
        .unwrap()
}

/// Runs the same script for each command of a claim.
struct SameScript {
    urgent: bool,
}

impl ClaimScripts for SameScript {
    type Pending = ();

    fn claim(&self, _: Token, _: Ttl, _: u64) -> (ClaimCall, ()) {
        self.prolong()
    }

    fn prolong(&self) -> (ClaimCall, ()) {
        (ClaimCall::new(&SCRIPT, &["k"], &[], self.urgent), ())
    }

    fn key_check(&self) -> ClaimCall {
        self.prolong().0
    }

    fn end(&self, _: Token) -> Option<(ClaimCall, ())> {
        Some(self.prolong())
    }

    fn on_unsent(&self, (): ()) {}

    fn on_reply(&self, (): (), reply: Result<Reply, Fault>) -> Result<Reply, Fault> {
        reply
    }
}

async fn run(runner: &ScriptRunner<FakeServer>, request: &Request, urgent: bool) -> Sent {
    let (sender, now) = (
        runner.claim_sender(Arc::new(SameScript { urgent })),
        runner.runtime().now(),
    );
    let request = request.clone();
    let sent = tokio::spawn(async move {
        reply_to(
            request,
            |request, sink, options| sender.send(now, request, sink, options),
            |id| sender.node().cancel(id),
        )
        .await
    });
    settle().await;
    sent
}

fn call(runner: &ScriptRunner<FakeServer>) -> Sent {
    let runner = runner.clone();
    tokio::spawn(async move {
        runner
            .call(&SCRIPT, &["k"], &[], Duration::from_millis(500))
            .await
            .unwrap()
    })
}

#[tokio::test(start_paused = true)]
async fn urgent_script_does_not_wait_for_the_test() {
    let server = FakeServer::new([]);
    server.test_idle();
    let runner = runner(&server, FakeServer::client());
    run(&runner, &fenced(1, 100), false).await;
    server.reply(0, 0, Ok(Value::Int(1)));
    after(5_000).await;
    run(&runner, &delete(1, 6_000), true).await;
    assert_eq!(server.calls(0), ["EVAL 01", "EVALSHA 01"]);
}

#[tokio::test(start_paused = true)]
async fn repeated_end_has_as_much_time_as_the_first_and_its_reply_counts() {
    for is_users in [false, true] {
        let server = FakeServer::new([]);
        let runner = match is_users {
            true => runner(
                &server,
                Node::connection("own", server.connect(&FakeServer::client()).await.unwrap()),
            ),
            false => runner(&server, FakeServer::client()),
        };
        let sent = run(&runner, &delete(1, 5_000), false).await;
        after(9_000).await;
        assert_eq!(server.calls(0).len() + server.calls(1).len(), 2);
        server.reply(
            usize::from(!is_users),
            usize::from(is_users),
            Ok(Value::Int(1)),
        );
        settle().await;
        assert_eq!(sent.now_or_never().unwrap().unwrap(), Ok(Reply::Int(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn burst_of_calls_leaves_room_for_renewals() {
    let server = FakeServer::new([]);
    let runner = runner(&server, FakeServer::client());
    for _ in 0..ROOM_FOR_ACQUIRES {
        call(&runner);
    }
    settle_all().await;
    run(&runner, &extend(1, 1_000), false).await;
    assert_eq!(server.calls(0).last().unwrap(), "EVALSHA 01");
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_room_while_the_server_replies_and_end_when_it_stops() {
    let server = FakeServer::new([]);
    let runner = runner(&server, FakeServer::client());
    let calls: Vec<_> = (0..4_000).map(|_| call(&runner)).collect();
    let mut replied = 0;
    for _ in 0..4 {
        settle_all().await;
        after(400).await;
        for call in std::mem::replace(&mut replied, server.calls(0).len())..replied {
            server.reply(0, call, Ok(Value::Int(1)));
        }
    }
    settle_all().await;
    assert_eq!(
        calls.iter().filter(|call| call.is_finished()).count(),
        replied
    );
    let written = server.calls(0).len();
    after(501).await;
    settle_all().await;
    for (number, call) in calls.into_iter().enumerate() {
        assert!(call.is_finished(), "call {number}");
        match call.await.unwrap() {
            Ok(_) => assert!(number < replied),
            Err(Fault::Unknown(_)) => assert!((replied..written).contains(&number)),
            Err(Fault::NotExecuted(cause)) => {
                assert!(number >= written);
                assert_eq!(cause.kind(), CauseKind::Timeout);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn time_in_which_the_process_does_not_run_fails_no_call() {
    let server = FakeServer::new([FakeDial::AcceptAfter(Duration::from_millis(910))]);
    let sent = call(&runner(&server, FakeServer::client()));
    settle().await;
    tokio::time::advance(Duration::from_millis(900)).await;
    settle().await;
    after(50).await;
    server.reply(0, 0, Ok(Value::Int(1)));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
}

#[tokio::test(start_paused = true)]
async fn replacement_of_a_stalled_connection_does_not_send_the_text_again() {
    let server = FakeServer::new([]);
    let runner = runner(&server, FakeServer::client());
    run(&runner, &extend(1, 500), false).await;
    after(600).await;
    run(&runner, &extend(2, 1_100), false).await;
    assert_eq!(
        [server.calls(0), server.calls(1)],
        [["EVAL 01"], ["EVALSHA 02"]]
    );
}
