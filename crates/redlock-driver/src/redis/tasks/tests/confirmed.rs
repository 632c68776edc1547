//! Writes that replicas must confirm.

use super::*;
use crate::api::manager::Manager;
use crate::redis::testing::delayed_release;
use crate::request::NodeSettings;

/// Replies to the last commands of a connection.
async fn reply<const N: usize>(server: &FakeServer, connection: usize, values: [Value; N]) {
    for (call, value) in (server.calls(connection).len() - N..).zip(values) {
        server.reply(connection, call, Ok(value));
    }
    settle().await;
}

/// Makes a node with two replicas, which has written this request.
async fn written(request: &Request) -> (FakeServer, Arc<ManagedConnection<FakeServer>>, Sent) {
    let (server, node) = rig_with(
        [],
        ManagedOptions {
            settings: NodeSettings {
                replicas: 2,
                ..NodeSettings::default()
            },
            ..ManagedOptions::default()
        },
    );
    let sent = send(&node, request).await;
    reply(&server, 0, [Value::Int(7), Value::Int(7)]).await;
    (server, node, sent)
}

#[tokio::test(start_paused = true)]
async fn only_a_yes_needs_the_replicas() {
    let not = |detail| unknown(CauseKind::NotReplicated, detail);
    let too_few = || not("1 of 2 have answered in time");
    for (request, replies, expected) in [
        (set(1, 600), [Value::Okay, Value::Int(2)], Ok(Reply::Ok)),
        (set(1, 600), [Value::Okay, Value::Int(1)], too_few()),
        (
            set(1, 600),
            [Value::Okay, error_reply("NOPERM no")],
            not("WAIT has failed: NOPERM no"),
        ),
        (
            set(1, 600),
            [Value::Okay, Value::Okay],
            not("the reply to WAIT is not a number"),
        ),
        (set(1, 600), [Value::Nil, Value::Int(1)], Ok(Reply::Nil)),
        (fenced(1, 600), [Value::Int(5), Value::Int(1)], too_few()),
        (extend(1, 600), [Value::Int(1), Value::Int(1)], too_few()),
        (
            extend(1, 600),
            [Value::Int(0), Value::Int(1)],
            Ok(Reply::Int(0)),
        ),
        (
            delayed_release(1, 600, 9_000),
            [Value::Int(1), Value::Int(1)],
            too_few(),
        ),
    ] {
        let (server, _node, sent) = written(&request).await;
        assert_eq!(server.words(0, 3), ["WAIT", "2", "200"]);
        reply(&server, 0, replies).await;
        assert_eq!(sent.await.unwrap(), expected);
        after(5_000).await;
        assert_eq!(server.calls(0).len(), 4, "nothing is sent again");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_behind_a_wait_share_the_next_one_and_a_delete_has_none() {
    let (server, node, _first) = written(&set(1, 600)).await;
    let _others = (
        send(&node, &set(2, 600)).await,
        send(&node, &set(3, 900)).await,
    );
    after(300).await;
    reply(&server, 0, [Value::Okay, Value::Int(0)]).await;
    assert_eq!(server.calls(0)[4..], ["SET 02", "SET 03", "WAIT -"]);
    assert_eq!(
        server.words(0, 6),
        ["WAIT", "2", "200"],
        "a third of the longest time that is left"
    );
    reply(&server, 0, [Value::Okay, Value::Okay, Value::Int(2)]).await;
    let _delete = send(&node, &delete(1, 900)).await;
    assert_eq!(server.calls(0)[7..], ["EVAL 01"]);
}

#[tokio::test(start_paused = true)]
async fn script_that_is_sent_again_is_confirmed_again() {
    let (server, node, _first) = written(&extend(1, 600)).await;
    reply(&server, 0, [Value::Int(1), Value::Int(2)]).await;
    let sent = send(&node, &extend(1, 600)).await;
    reply(&server, 0, [error_reply("NOSCRIPT"), Value::Int(2)]).await;
    reply(&server, 0, [Value::Int(1), Value::Int(0)]).await;
    assert_eq!(
        sent.await.unwrap(),
        unknown(CauseKind::NotReplicated, "0 of 2 have answered in time")
    );
}

#[tokio::test(start_paused = true)]
async fn span_is_not_confirmed_on_a_second_connection() {
    let (server, _node, sent) = written(&delayed_release(1, 600, 9_000)).await;
    server.hang_up(0);
    settle().await;
    reply(&server, 1, [Value::Int(8), Value::Int(8)]).await;
    reply(&server, 1, [Value::Int(1), Value::Int(2)]).await;
    assert_eq!(
        sent.await.unwrap().unwrap_err().cause().kind(),
        CauseKind::NotReplicated
    );
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_through_a_proxy_with_connections_of_its_own() {
    for ids in [
        [Value::Int(1), Value::Int(2)],
        [(); 2].map(|()| error_reply("ERR unknown command")),
    ] {
        let (server, node) = rig_with(
            [],
            ManagedOptions {
                settings: NodeSettings {
                    replicas: 1,
                    ..NodeSettings::default()
                },
                ..ManagedOptions::default()
            },
        );
        let sent = send(&node, &set(1, 600)).await;
        reply(&server, 0, ids).await;
        let Err(Fault::NotExecuted(cause)) = sent.await.unwrap() else {
            panic!("it is refused")
        };
        assert!(cause.to_string().contains("may be a proxy"), "{cause}");
        assert_eq!(server.calls(0).len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_extension_does_not_limit_a_later_one() {
    let (server, config) = (
        FakeServer::new([]),
        redlock_core::Config::builder().replicas(1).build().unwrap(),
    );
    let manager = Manager::single_on(server.clone(), FakeServer::client(), config).unwrap();
    let valid_for = tokio::spawn(async move {
        let lease = manager.lock("k").acquire().await.unwrap();
        lease.extend(Duration::from_secs(30)).await.unwrap_err();
        lease.extend(Duration::from_secs(600)).await.unwrap();
        lease.valid_for()
    });
    settle().await;
    for (first, second) in [
        (Value::Int(7), 7),
        (Value::Okay, 1),
        (Value::Int(1), 0),
        (Value::Int(1), 1),
    ] {
        reply(&server, 0, [first, Value::Int(second)]).await;
    }
    assert!(valid_for.await.unwrap() > Duration::from_secs(500));
}
