//! Each caller gets its own reply, even if other callers on the same connection are dropped.

use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::{FutureExt as _, poll};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex, split};

use super::*;

fn connection(room: usize) -> (StreamConnection, DuplexStream) {
    let (ours, server) = duplex(room);
    let (source, sink) = split(ours);
    (StreamConnection::new(source, sink), server)
}

fn call(
    connection: &StreamConnection,
    command: redis::Cmd,
) -> impl Future<Output = RedisResult<Value>> + Send + 'static + use<> {
    let connection = connection.clone();
    async move { connection.call(command).await }
}

fn ping(
    connection: &StreamConnection,
) -> impl Future<Output = RedisResult<Value>> + Send + 'static + use<> {
    call(connection, redis::cmd("PING"))
}

/// Reads `count` pings on the server's side.
async fn read_pings(server: &mut DuplexStream, count: usize) {
    let mut bytes = vec![0; b"*1\r\n$4\r\nPING\r\n".len() * count];
    server.read_exact(&mut bytes).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn another_caller_reads_when_the_reader_leaves() {
    for leaves in ["without a reply", "with its reply"] {
        let (connection, mut server) = connection(1_000);
        let second = tokio::spawn(ping(&connection));
        tokio::task::yield_now().await;
        // The first caller has read last, so the stream wakes only that one.
        let mut first = Box::pin(ping(&connection));
        assert!(poll!(&mut first).is_pending());
        assert!(poll!(&mut first).is_pending());
        read_pings(&mut server, 2).await;
        if leaves == "with its reply" {
            server.write_all(b":1\r\n:2\r\n").await.unwrap();
            assert_eq!(first.await.unwrap(), Value::Int(2));
        } else {
            drop(first);
            tokio::task::yield_now().await;
            server.write_all(b":1\r\n:2\r\n").await.unwrap();
        }
        let reply = tokio::time::timeout(Duration::from_secs(1), second)
            .await
            .expect(leaves);
        assert_eq!(reply.unwrap().unwrap(), Value::Int(1));
        // The reply to a dropped call is discarded: the next call gets its own.
        let (third, ()) = join(ping(&connection), async {
            read_pings(&mut server, 1).await;
            server.write_all(b":3\r\n").await.unwrap();
        })
        .await;
        assert_eq!(third.unwrap(), Value::Int(3));
    }
}

/// The task polls all its calls again when one of them has its reply, in an order of its own.
#[tokio::test(start_paused = true)]
async fn task_with_several_calls_gets_all_replies() {
    let (connection, mut server) = connection(1_000);
    let mut calls: Vec<_> = (0..5).map(|_| Box::pin(ping(&connection))).collect();
    for call in &mut calls {
        assert!(poll!(call).is_pending());
    }
    let replies = tokio::spawn(join_all(calls.into_iter().rev()));
    read_pings(&mut server, 5).await;
    for reply in [":1\r\n:2", "\r\n:3\r\n", ":4\r\n:5\r\n"] {
        server.write_all(reply.as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let replies = tokio::time::timeout(Duration::from_secs(1), replies)
        .await
        .unwrap()
        .unwrap();
    let numbers: Vec<_> = replies.into_iter().map(Result::unwrap).collect();
    assert_eq!(numbers, [5, 4, 3, 2, 1].map(Value::Int));
}

#[tokio::test(start_paused = true)]
async fn connection_closed_while_idle_fails_before_writing() {
    let (connection, server) = connection(1_000);
    drop(server);
    let error = ping(&connection)
        .now_or_never()
        .expect("at the first poll")
        .unwrap_err();
    assert!(error.is_connection_dropped());
    assert!(
        ping(&connection).now_or_never().unwrap().is_err(),
        "later calls fail too"
    );
}

#[tokio::test(start_paused = true)]
async fn replies_before_the_connection_broke_are_delivered() {
    let (connection, mut server) = connection(1_000);
    let calls = tokio::spawn(join(ping(&connection), ping(&connection)));
    read_pings(&mut server, 2).await;
    server.write_all(b"+OK\r\n+O").await.unwrap();
    drop(server);
    let (first, second) = calls.await.unwrap();
    assert_eq!(first.unwrap(), Value::Okay);
    assert!(second.unwrap_err().is_connection_dropped());
}

#[tokio::test(start_paused = true)]
async fn unexpected_reply_closes_the_connection_but_a_push_does_not() {
    let (connection, mut server) = connection(1_000);
    let mut call = Box::pin(ping(&connection));
    assert!(poll!(&mut call).is_pending());
    server
        .write_all(b">2\r\n+invalidate\r\n*0\r\n:1\r\n")
        .await
        .unwrap();
    assert_eq!(call.await.unwrap(), Value::Int(1));
    server.write_all(b":2\r\n").await.unwrap();
    // After that, replies could no longer be matched to requests.
    assert!(
        ping(&connection)
            .now_or_never()
            .expect("at the first poll")
            .is_err()
    );
}

/// For example `max number of clients reached`.
#[tokio::test(start_paused = true)]
async fn error_before_the_server_closes_is_the_cause() {
    let (connection, mut server) = connection(1_000);
    server
        .write_all(b"-ERR max number of clients reached\r\n")
        .await
        .unwrap();
    drop(server);
    let error = ping(&connection)
        .now_or_never()
        .expect("at the first poll")
        .unwrap_err();
    assert!(error.is_connection_dropped());
    let fault = crate::redis::codec::error_reply(&error).unwrap_err();
    assert_eq!(
        fault.to_string(),
        "connection lost: ERR max number of clients reached"
    );
}

#[tokio::test(start_paused = true)]
async fn empty_pipeline_returns_at_once() {
    let (connection, _server) = connection(1_000);
    assert_eq!(
        connection
            .call_all(PackedPipeline::default())
            .now_or_never()
            .unwrap()
            .unwrap(),
        []
    );
}

/// The stream accepts few bytes at a time, and some callers are dropped midway.
#[tokio::test(start_paused = true)]
async fn each_caller_gets_its_own_reply() {
    echo_to_many().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn each_caller_gets_its_own_reply_on_several_threads() {
    for _ in 0..5 {
        echo_to_many().await;
    }
}

/// One caller gets the last reply in the moment in which another one sends: one of them must
/// continue to read.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn call_sent_during_the_last_reply_is_answered() {
    let (connection, mut server) = connection(1_000);
    let (replied, mut progress) = tokio::sync::watch::channel(());
    let server = tokio::spawn(async move {
        let mut ping = [0; b"*1\r\n$4\r\nPING\r\n".len()];
        while server.read_exact(&mut ping).await.is_ok() {
            server.write_all(b"+OK\r\n").await.unwrap();
            replied.send_replace(());
        }
    });
    let callers: Vec<_> = (0..2)
        .map(|_| {
            let connection = connection.clone();
            tokio::spawn(async move {
                for _ in 0..100_000 {
                    ping(&connection).await.unwrap();
                }
            })
        })
        .collect();
    for mut caller in callers {
        // A timeout around each call would poll it again, and so hide a lost wake-up.
        let result = loop {
            progress.mark_unchanged();
            match tokio::time::timeout(Duration::from_secs(60), &mut caller).await {
                Ok(result) => break result,
                Err(_) => assert!(progress.has_changed().unwrap(), "a caller gets no reply"),
            }
        };
        result.unwrap();
    }
    drop(connection);
    server.await.unwrap();
}

async fn echo_to_many() {
    for room in [7, 64, 10_000] {
        let (connection, server) = connection(room);
        let (mut source, mut sink) = split(server);
        // A server that knows only `ECHO`.
        let server = tokio::spawn(async move {
            let (mut bytes, mut piece) = (Vec::new(), [0; 1_000]);
            while let Ok(count @ 1..) = source.read(&mut piece).await {
                bytes.extend_from_slice(&piece[..count]);
                let begins = b"*2\r\n$4\r\nECHO\r\n";
                while let Some(rest) = bytes.strip_prefix(begins)
                    && let Some(end) = rest.windows(2).position(|end| end == b"\r\n")
                    && let Some(length) = std::str::from_utf8(&rest[1..end])
                        .unwrap()
                        .parse::<usize>()
                        .ok()
                    && rest.len() >= end + length + 4
                {
                    let reply = rest[..end + length + 4].to_vec();
                    bytes.drain(..begins.len() + reply.len());
                    // The last callers may be dropped before their replies arrive.
                    if sink.write_all(&reply).await.is_err() {
                        return;
                    }
                }
            }
        });
        let callers: Vec<_> = (0..500_usize)
            .map(|number| {
                let connection = connection.clone();
                tokio::spawn(async move {
                    for turn in 0..number % 7 {
                        let text = format!("{number}.{turn}").repeat(1 + number % 5);
                        let echo = redis::cmd("ECHO").arg(&text).to_owned();
                        let mut first_call = Box::pin(call(&connection, echo.clone()));
                        for _ in 0..(number + turn) % 4 {
                            if poll!(&mut first_call).is_ready() {
                                break;
                            }
                            tokio::task::yield_now().await;
                        }
                        if (number + turn) % 3 > 0 {
                            drop(first_call);
                            let reply = call(&connection, echo).await.unwrap();
                            assert_eq!(reply, Value::BulkString(text.into_bytes()));
                        }
                    }
                })
            })
            .collect();
        for caller in callers {
            tokio::time::timeout(Duration::from_secs(60), caller)
                .await
                .expect("every caller gets its reply")
                .unwrap();
        }
        drop(connection);
        server.await.unwrap();
    }
}
