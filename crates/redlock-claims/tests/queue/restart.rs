//! Queues on a server that has just started, or has lost its data.

use std::time::Duration;

use redlock_claims::Claims;
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, own_servers};
use redlock_tokio::{Config, Manager};

use crate::support::{claim, queue};

#[tokio::test]
async fn fencing_tokens_grow_after_the_data_is_lost() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let mut tokens = Vec::new();

    for _ in 0..2 {
        let queue = queue(&servers[0].url(), "jobs", |settings| settings);
        queue.add("a", "").await.unwrap();
        tokens.push(claim(&queue).await.fencing_token());
        servers[0].restart();
    }

    assert!(tokens[0] < tokens[1], "{tokens:?}");
}

#[tokio::test]
async fn long_guard_refuses_claims_and_takes_items() {
    redlock_tests::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().new_to_clients().start();
    let guarded = |guard: Duration| {
        let config = Config::builder().ttl(guard / 2).restart_guard(guard);
        let config = config.operation_timeout(HANG_LIMIT).build().unwrap();
        Claims::new(&Manager::single(server.url(), config).unwrap(), "jobs").unwrap()
    };

    let for_long = guarded(10 * HANG_LIMIT);
    for_long.add("a", "").await.unwrap();
    let refused = for_long.try_claim().await.unwrap_err();
    assert!(refused.to_string().contains("in quarantine"), "{refused}");

    let briefly = guarded(Duration::from_secs(4));
    let claimed = briefly.claim_within(HANG_LIMIT).await.unwrap();
    assert_eq!(claimed.unwrap().id(), "a");
}
