//! The address of a node leads to another server, while the old one still runs.

use std::time::Duration;

use redlock_core::{Config, LossReason, Renewal};

use super::*;
use crate::api::manager::Manager;
use crate::runtime::Runtime as _;

/// Replies to all commands that have arrived. The first connection leads to the server that has the
/// key of the lease, and the others to one that does not.
fn reply_to_all(server: &FakeServer, served: &mut [usize; 8]) {
    for (connection, served) in served.iter_mut().enumerate() {
        for call in server.calls(connection).into_iter().skip(*served) {
            let value = if call.starts_with("SET") {
                Value::Okay
            } else {
                Value::Int((connection == 0).into())
            };
            server.reply(connection, *served, Ok(value));
            *served += 1;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn holder_notices_a_moved_address_within_30_seconds_and_two_renewals() {
    for renewal in [500, 5_000] {
        let (server, mut served) = (FakeServer::new([]), [0; 8]);
        let renewal = Duration::from_millis(renewal);
        let config = Config::builder()
            .ttl(Duration::from_secs(20))
            .auto_renew(Renewal::Every(renewal));
        let manager = Manager::single_on(
            server.clone(),
            FakeServer::client(),
            config.build().unwrap(),
        )
        .unwrap();
        let serving = server.clone();
        let replies = tokio::spawn(async move {
            loop {
                reply_to_all(&serving, &mut served);
                after(20).await;
            }
        });
        let lease = manager.lock("moved").acquire().await.unwrap();
        let since = server.now();
        assert_eq!(lease.lost().await, LossReason::Refused);
        let took = server.now().saturating_since(since);
        let bound = Duration::from_secs(30) + 2 * renewal + Duration::from_millis(500);
        assert!(took > Duration::from_secs(24), "{took:?}");
        assert!(took < bound, "{took:?}");
        replies.abort();
    }
}
