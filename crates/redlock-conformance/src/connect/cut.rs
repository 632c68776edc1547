//! Checks of connections that break.

use futures_channel::oneshot;
use futures_util::future::join3;
use redis::cmd;
use redlock_driver::Connect;

use super::super::key::key;
use super::super::outcome::{During as _, Failure, Outcome, must};
use super::super::time::{ms, pause, with_timeout};
use super::bench::{ConnectBench, GENEROUS, ask, echo, id, slow};

/// Checks that pending calls fail, and later ones end, when the server closes the connection.
pub(super) async fn ends_calls_when_cut<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let cutter = bench.connect().await?;
    let cut = bench.connect().await?;
    let key = key()?;
    let id = id(&cut).await?;

    let (sender, ends) = oneshot::channel();
    let connection = cut.clone();
    let task = async move {
        // The first call is executing, and the others wait behind it, because they are polled in
        // this order.
        let slow = slow(&key, 5 * GENEROUS);
        let behind = echo("behind");
        let last = echo("behind that");
        let calls = join3(
            ask(&connection, &slow),
            ask(&connection, &behind),
            ask(&connection, &last),
        );
        // The check may have ended.
        let _ = sender.send(calls.await);
    };
    bench.runtime.spawn(task).during("spawning a task")?;

    pause(&bench.runtime, ms(15)).await;
    ask(&cutter, cmd("CLIENT").arg("KILL").arg("ID").arg(id))
        .await
        .during("CLIENT KILL")?;

    let ends = with_timeout(&bench.runtime, GENEROUS, ends).await;
    let ends = ends.ok_or_else(|| Failure::certain("a call on a closed connection did not end"))?;
    for reply in <[_; 3]>::from(ends.during("waiting for a task that calls")?) {
        must(
            reply.is_err(),
            format_args!("a call on a closed connection got the reply {reply:?}"),
        )?;
    }

    let later = with_timeout(&bench.runtime, GENEROUS, ask(&cut, &echo("later"))).await;
    must(
        later.is_some(),
        format_args!("a later call on a closed connection did not end"),
    )
}
