//! Checks of `connect_listening`, which is optional.

use std::sync::{Arc, Mutex};

use futures_channel::mpsc;
use futures_util::StreamExt as _;
use redis::{Client, ProtocolVersion, PushKind, Value, cmd};
use redlock_driver::{Connect, PushSender};

use super::super::key::key;
use super::super::outcome::{During as _, Failure, Outcome, must};
use super::super::time::with_timeout;
use super::bench::{ConnectBench, GENEROUS, ask, id};

/// Checks that `connect_listening` passes on the invalidation of a key and the end of the
/// connection. Passes if the runtime has no push messages.
pub(super) async fn hears_of_changes<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let info = bench.client.get_connection_info().clone();
    let settings = info
        .redis_settings()
        .clone()
        .set_protocol(ProtocolVersion::RESP3);
    let client = Client::open(info.set_redis_settings(settings)).during("a client for RESP3")?;

    let (sender, mut pushed) = mpsc::channel(16);
    let sender = Arc::new(Mutex::new(sender));
    let pushes = PushSender::new(move |message| {
        let mut sender = sender
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        // The check may have ended. It looks only at the first messages.
        let _ = sender.try_send(message);
    });

    let dialled = with_timeout(
        &bench.runtime,
        GENEROUS,
        bench.runtime.connect_listening(&client, pushes),
    )
    .await;
    let dialled = dialled.ok_or_else(|| Failure::likely("connecting to the server did not end"))?;
    let Some(connection) = dialled.during("connecting to the server")? else {
        return Ok(());
    };

    // With tracking, the server reports when another client changes a key that was read.
    let other = bench.connect().await?;
    let key = key()?;
    ask(&connection, cmd("CLIENT").arg("TRACKING").arg("ON"))
        .await
        .during("CLIENT TRACKING ON")?;
    let value = ask(&connection, cmd("GET").arg(&key)).await.during("GET")?;
    must(value == Value::Nil, format_args!("a new key had a value"))?;
    ask(&other, cmd("SET").arg(&key).arg("").arg("PX").arg(60_000))
        .await
        .during("SET")?;

    let message = with_timeout(&bench.runtime, GENEROUS, pushed.next())
        .await
        .flatten();
    let message = message
        .ok_or_else(|| Failure::certain("the change of a key was not passed to `PushSender`"))?;
    let keys = Value::Array(vec![Value::BulkString(key.clone().into())]);
    let right = message.kind == PushKind::Invalidate && message.data == [keys];
    must(
        right,
        format_args!("the change of a key was passed on as {message:?}"),
    )?;
    ask(&other, cmd("DEL").arg(&key)).await.during("DEL")?;

    let number = id(&connection).await?;
    ask(&other, cmd("CLIENT").arg("KILL").arg("ID").arg(number))
        .await
        .during("CLIENT KILL")?;
    let message = with_timeout(&bench.runtime, GENEROUS, pushed.next())
        .await
        .flatten();
    let told = message.is_some_and(|message| message.kind == PushKind::Disconnection);
    must(
        told,
        format_args!("the end of the connection was not passed to `PushSender`"),
    )
}
