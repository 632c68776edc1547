//! Replies that no server sends, and that the runtime's threads must survive.

use std::assert_matches;

use redlock_driver::{Error, Manager};

use crate::harness::{FakeReply, FakeServer, HANG_LIMIT};
use crate::suite::support::{
    Adapter, WITHOUT_WAITING, fault_text, is_silence, key, long_timeouts, ms, server_that_replies,
    timed,
};

/// Nested values, up to the limit of the parser and beyond. A build without optimisation uses the most stack, and a
/// stack overflow ends the process.
pub async fn deep_nesting_overflows_no_stack<R: Adapter>() {
    let shapes = [
        "*1\r\n",
        "~1\r\n",
        "%1\r\n+k\r\n",
        ">1\r\n",
        "|1\r\n+k\r\n:1\r\n",
    ];
    for shape in shapes {
        for depth in [1, 50, 98, 99, 100, 101, 1_000, 20_000] {
            let reply = format!("{}+OK\r\n", shape.repeat(depth)).into_bytes();
            let server = server_that_replies(reply);
            // A push message is no reply, so the operation may end at its deadline.
            let is_push = shape.starts_with('>');
            let config =
                long_timeouts().operation_timeout(if is_push { ms(300) } else { HANG_LIMIT });
            let manager: Manager<R> =
                Manager::single(server.url(), config.build().unwrap()).unwrap();
            let (acquired, took) = timed(manager.lock(key("deep")).acquire()).await;
            // An attribute before a reply is not part of it.
            if let Ok(lease) = &acquired {
                assert!(shape.starts_with('|'), "{shape:?} {depth}: {lease:?}");
                continue;
            }
            let seen = fault_text(acquired);
            assert!(took < WITHOUT_WAITING, "{shape:?} {depth}: {took:?}");
            let is_rejected =
                seen.starts_with("unexpected reply") || seen.starts_with("connection lost");
            assert!(
                is_rejected || (is_push && is_silence(&seen)),
                "{shape:?} {depth}: {seen}"
            );
        }
    }
}

/// The server sends two replies to one command. The second one must not be taken for the reply to the next command.
pub async fn surplus_reply_is_not_used_for_the_next_command<R: Adapter>() {
    let mut sets = 0;
    let server = FakeServer::with_handler(move |_, words| {
        // The first `SET` is in a script.
        if !words
            .iter()
            .any(|word| String::from_utf8_lossy(word).contains("NX"))
        {
            return FakeReply::Bytes(b":1\r\n".to_vec());
        }
        sets += 1;
        FakeReply::Bytes(if sets == 1 {
            b"+OK\r\n+OK\r\n".to_vec()
        } else {
            b"$-1\r\n".to_vec()
        })
    });
    // The server would claim a replica, and a `WAIT` would get the surplus reply.
    let config = long_timeouts().replicas(0).build().unwrap();
    let manager: Manager<R> = Manager::single(server.url(), config).unwrap();
    let _lease = manager.lock("first").acquire().await.unwrap();
    let second = manager.lock("second").acquire().await;
    assert_matches!(second, Err(Error::NotAcquired(_)));
}
