//! Checks of `call`.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause.

use std::future::ready;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use redis::{RedisResult, Value, cmd};
use redlock_driver::{Connect, Connection};

use super::super::key::key;
use super::super::outcome::{During as _, Failure, Outcome, must, should};
use super::super::time::{ms, timed, with_timeout, yield_now};
use super::bench::{ConnectBench, GENEROUS, ask, echo, flat, is_text, number, slow};

/// Checks that commands are executed in the order of their first polls, although they are awaited
/// in reverse order. Each appends one byte, so its reply shows its position.
pub(super) async fn keeps_order<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let connection = bench.connect().await?;
    let key = key()?;
    ask(
        &connection,
        cmd("SET").arg(&key).arg("").arg("PX").arg(60_000),
    )
    .await
    .during("SET")?;

    let mut expected = 0;
    for _ in 0..3 {
        // The 60 calls are more than 50, the usual size of a buffer. They are fewer than the 128
        // steps that tokio allows a task after a yield, so tokio puts off none of the first polls.
        yield_now().await;
        let mut calls = Vec::new();
        for _ in 0..60 {
            let mut call = connection
                .call(cmd("APPEND").arg(&key).arg("x").to_owned())
                .boxed();
            // The reply may have come already, if this thread was delayed.
            if let Poll::Ready(reply) = call.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                call = ready(reply).boxed();
            }
            expected += 1;
            calls.push((expected, call));
        }

        while let Some((expected, call)) = calls.pop() {
            let reply = with_timeout(&bench.runtime, GENEROUS, call).await.map(flat);
            let reply =
                reply.ok_or_else(|| Failure::likely("a call got no reply within two seconds"))?;
            let in_order = matches!(&reply, Ok(Value::Int(length)) if *length == expected);
            must(
                in_order,
                format_args!(
                    "the APPEND that was polled as number {expected} got the reply {reply:?}"
                ),
            )?;
        }
    }

    let length = number(&connection, cmd("STRLEN").arg(&key)).await?;
    must(
        length == expected,
        format_args!("{expected} commands were carried out {length} times"),
    )?;

    ask(&connection, cmd("DEL").arg(&key))
        .await
        .during("DEL")
        .map(|_| ())
}

/// Checks that each of 100 tasks on one connection gets its own replies.
pub(super) async fn serves_many_callers<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let connection = bench.connect().await?;
    let mut ends = Vec::new();
    for caller in 0..100 {
        let (sender, end) = oneshot::channel();
        let connection = connection.clone();
        let task = async move {
            // The check may have ended.
            let _ = sender.send(echo_five_times(&connection, caller).await);
        };
        bench.runtime.spawn(task).during("spawning a task")?;
        ends.push(end);
    }

    for end in ends {
        end.await.during("waiting for a task that calls")??;
    }
    Ok(())
}

async fn echo_five_times<C: Connection>(connection: &C, caller: u32) -> Outcome {
    for turn in 0..5 {
        let text = format!("{caller}/{turn}");
        expect_echo(&text, &ask(connection, &echo(&text)).await)?;
    }
    Ok(())
}

/// Checks that an error of the server keeps its code, and leaves the connection usable.
pub(super) async fn shows_server_errors<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let connection = bench.connect().await?;
    let unknown = "0000000000000000000000000000000000000000";
    let cases = [
        ("NOSCRIPT", cmd("EVALSHA").arg(unknown).arg(0).to_owned()),
        ("ERR", cmd("ECHO")),
    ];

    for (code, command) in cases {
        let reply = ask(&connection, &command).await;
        let seen = reply.as_ref().err().and_then(redis::RedisError::code) == Some(code);
        must(
            seen,
            format_args!("a command that the server refuses with {code} got the reply {reply:?}"),
        )?;
        expect_echo("after", &ask(&connection, &echo("after")).await)?;
    }
    Ok(())
}

/// Checks that the reply to a dropped call reaches neither a waiting call nor a later one.
pub(super) async fn forgets_dropped_calls<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let connection = bench.connect().await?;
    let key = key()?;

    // Some calls are never polled, some are dropped while they wait, and some are kept. All wait
    // behind a slow command.
    let mut held_up = Box::pin(connection.call(slow(&key, ms(100))));
    let _ = held_up
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()));

    let mut kept = Vec::new();
    for number in 0..30 {
        let text = number.to_string();
        let mut call = Box::pin(connection.call(echo(&text)));
        let is_polled = number % 3 != 0;
        let is_kept = number % 3 == 1;
        if !is_polled {
            continue;
        }
        let polled = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        should(
            polled.is_pending(),
            format_args!("a call behind a slow command got its reply first"),
        )?;
        if is_kept {
            kept.push((text, call));
        }
    }
    drop(held_up);

    for (text, call) in kept {
        expect_echo(&text, &flat(call.await))?;
    }

    for number in 0..10 {
        let text = format!("later {number}");
        expect_echo(&text, &ask(&connection, &echo(&text)).await)?;
    }
    Ok(())
}

/// Checks that a call waits for a slow reply. Deadlines are the job of the driver.
pub(super) async fn has_no_timeout<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let connection = bench.connect().await?;
    let key = key()?;
    let (reply, took) = timed(&bench.runtime, ask(&connection, &slow(&key, SLOW))).await;
    must(
        reply == Ok(Value::Nil),
        format_args!("a command that takes the server {SLOW:?} got the reply {reply:?}"),
    )?;

    let waited = took + ms(20) >= SLOW;
    should(
        waited,
        format_args!("a command that takes the server {SLOW:?} got its reply after {took:?}"),
    )
}

fn expect_echo(text: &str, reply: &RedisResult<Value>) -> Outcome {
    must(
        is_text(reply, text),
        format_args!("ECHO {text:?} got the reply {reply:?}"),
    )
}

/// More than 500 ms, the default limit of a connection of the `redis` crate.
const SLOW: Duration = ms(700);
