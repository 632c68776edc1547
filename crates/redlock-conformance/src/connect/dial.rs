//! Checks of `connect`.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use futures_channel::oneshot;
use redis::{Client, cmd, from_redis_value};
use redlock_driver::{Connect, Connection};

use super::super::outcome::{During as _, Failure, Outcome, must, should};
use super::super::time::{ms, pause, with_timeout};
use super::bench::{ConnectBench, GENEROUS, ask, echo, id, is_text};

pub(super) async fn dials_and_calls<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let connection = bench.connect().await?;
    let echoed = ask(&connection, &echo("first")).await;
    should(
        is_text(&echoed, "first"),
        format_args!("ECHO first got the reply {echoed:?}"),
    )
}

pub(super) async fn reports_a_refused_connection<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    // Uses a port that was free a moment ago.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).during("looking for a free port")?;
    let address = listener.local_addr().during("looking for a free port")?;
    drop(listener);
    let client = Client::open(format!("redis://{address}")).during("the url of a free port")?;

    // Windows repeats a refused handshake, and reports the refusal only after 2 s.
    let limit = GENEROUS * 3;
    match with_timeout(&bench.runtime, limit, bench.runtime.connect(&client)).await {
        Some(Err(_)) => Ok(()),
        Some(Ok(_)) => Err(Failure::certain("connecting to a closed port succeeded")),
        None => Err(Failure::likely("connecting to a closed port did not end")),
    }
}

/// Checks that a dropped `connect()` closes its socket. The server accepts the connection and never
/// replies, so the handshake does not end.
pub(super) async fn may_be_dropped<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let listener =
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).during("listening on a free port")?;
    let address = listener.local_addr().during("listening on a free port")?;
    let client = Client::open(format!("redis://{address}")).during("the url of a free port")?;

    let (sender, closed) = oneshot::channel();
    let listen = move || {
        // The check may have ended.
        let _ = sender.send(read_to_end(&listener));
    };
    // The thread ends with the connection, or after two seconds.
    drop(
        thread::Builder::new()
            .spawn(listen)
            .during("starting a thread")?,
    );

    let connected = with_timeout(&bench.runtime, ms(50), bench.runtime.connect(&client)).await;
    if connected.is_some() {
        // There is no handshake, so there is nothing to cancel.
        return Ok(());
    }

    // Ends the thread if no connection was opened.
    drop(TcpStream::connect(address));
    let closed = closed.await.during("a server that never replies")?;
    must(
        closed.is_ok(),
        format_args!("two seconds after a connect() was dropped its socket was still open"),
    )
}

/// Accepts one connection, and reads until it ends.
fn read_to_end(listener: &TcpListener) -> io::Result<()> {
    let (mut socket, _) = listener.accept()?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    let mut bytes = [0; 512];
    loop {
        match socket.read(&mut bytes) {
            Ok(0) => return Ok(()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// Checks by `CLIENT ID` that clones share a connection, and that each `connect()` opens one.
pub(super) async fn makes_one_connection<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let first = bench.connect().await?;
    let second = bench.connect().await?;
    let clone = first.clone();
    let ids = [
        id(&first).await?,
        id(&clone).await?,
        id(&second).await?,
        id(&first).await?,
    ];

    let [first_id, clone_id, second_id, first_id_again] = ids;
    must(
        first_id == clone_id && first_id == first_id_again,
        format_args!("clones of one connection were several: {ids:?}"),
    )?;
    must(
        first_id != second_id,
        format_args!("two calls of connect() made one connection: {ids:?}"),
    )
}

/// Checks that the server lists a connection until its last clone is dropped, and no longer.
pub(super) async fn closes_with_the_last_clone<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let watcher = bench.connect().await?;
    let watched = bench.connect().await?;
    let number = id(&watched).await?;
    let clone = watched.clone();
    drop(watched);
    pause(&bench.runtime, ms(20)).await;
    let there = is_there(&watcher, number).await?;
    must(
        there,
        format_args!("a connection was closed while a clone of it was left"),
    )?;

    drop(clone);
    for _ in 0..100 {
        if !is_there(&watcher, number).await? {
            return Ok(());
        }
        pause(&bench.runtime, ms(10)).await;
    }
    Err(Failure::certain(
        "a second after its last clone was dropped a connection was still open",
    ))
}

async fn is_there<C: Connection>(watcher: &C, number: i64) -> Outcome<bool> {
    let list = ask(watcher, cmd("CLIENT").arg("LIST"))
        .await
        .during("CLIENT LIST")?;
    let list: String = from_redis_value(list).during("CLIENT LIST")?;
    let start = format!("id={number} ");
    Ok(list.lines().any(|line| line.starts_with(&start)))
}
