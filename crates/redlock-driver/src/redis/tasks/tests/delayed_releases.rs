//! A release that leaves the resource locked is repeated as a delete is.

use redlock_core::script;

use super::*;
use crate::redis::testing::{delayed_release, on_two_keys};

#[tokio::test(start_paused = true)]
async fn caller_gets_the_reply_of_the_next_connection_with_the_time_that_is_left() {
    let (server, node) = rig([
        FakeDial::Accept,
        FakeDial::AcceptAfter(Duration::from_millis(200)),
    ]);
    prove(&server, &node, 0).await;
    let sent = send(&node, &delayed_release(1, 500, 5_000)).await;
    server.hang_up(0);
    after(200).await;
    assert_eq!(
        [&server.words(0, 1)[5], &server.words(1, 0)[5]],
        ["5000", "4800"]
    );
    server.reply(1, 0, Ok(Value::Int(1)));
    assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
}

#[tokio::test(start_paused = true)]
async fn repetition_after_the_span_is_a_delete() {
    let one = delayed_release(1, 100, 300);
    for (release, script) in [
        (on_two_keys(&one), script::COMPARE_AND_DELETE_ALL),
        (one, script::COMPARE_AND_DELETE),
    ] {
        let (server, node) = rig([
            FakeDial::Accept,
            FakeDial::AcceptAfter(Duration::from_millis(200)),
        ]);
        let _sent = send(&node, &release).await;
        after(300).await;
        assert_eq!(server.words(1, 0)[1], script);
    }
}
