//! A user with the rights of the README and no others: to read and write the keys with one prefix.

use redlock_conformance::check_transport;
use redlock_driver::Transport as _;
use redlock_driver::topology::{Severity, Trial};
use redlock_tests::harness::HANG_LIMIT;
use redlock_tokio::Tokio;

use super::{end_tokens, locker, with_password};
use crate::relay::{DENIED, GrpcRelay, OLD_TOKEN};
use crate::{HOUR, eventually, node, patient};

/// Runs alone, because `check_transport` gives 100 concurrent commands only 2 s.
#[tokio::test(flavor = "multi_thread")]
async fn serial_documented_rights_are_sufficient() {
    let (servers, runtime) = (with_password(1), Tokio::default());
    let node = node(&servers).user("locker", "secret");
    let [holder, waiter] = [(); 2].map(|()| locker(node.clone(), patient().retry_delay(HOUR)));
    let report = holder
        .verify_with(HANG_LIMIT, &Trial::default().key_prefix("locks/"))
        .await
        .unwrap();
    assert_ne!(report.worst(), Some(Severity::Error), "{report:?}");

    let lease = holder
        .lock("locks/r")
        .label("first")
        .acquire()
        .await
        .unwrap();
    assert_eq!(
        waiter.holder("locks/r").await.unwrap().unwrap().label(),
        Some("first")
    );
    let lock = waiter.lock("locks/r").hold_at_least(HOUR);
    let (next, ()) = tokio::join!(lock.acquire_within(HANG_LIMIT), async {
        eventually("it has a place", async || {
            servers
                .ctl(&["get", "--prefix", "locks/r:"])
                .contains("waiter")
        })
        .await;
        lease.release().await.unwrap();
    });
    next.unwrap().release().await.unwrap();
    let reader = node.clone().reader(&runtime).unwrap();
    assert_eq!(
        reader.list("locks/", None, HANG_LIMIT).await.unwrap().keys,
        [b"locks/r"]
    );
    assert!(
        reader
            .read("locks/r", HANG_LIMIT)
            .await
            .unwrap()
            .unwrap()
            .expires_in
            > Some(HOUR / 2)
    );

    servers.ctl(&[
        "role",
        "grant-permission",
        "locker",
        "readwrite",
        "{redlock:conformance}:",
        "--prefix=true",
    ]);
    let transport = node.transport(&runtime).unwrap();
    check_transport(runtime, transport)
        .await
        .unwrap_or_else(|violation| panic!("{violation}"));
}

/// etcd 3.5.30 looks at the token of a request for its status, and wants root. The relay does so for older versions.
#[tokio::test]
async fn check_reports_no_healthy_member() {
    let servers = with_password(1);
    let relay = GrpcRelay::start(&servers).await;
    let transport = relay.node().transport(&Tokio::default()).unwrap();
    for refusal in [None, Some(DENIED), Some(OLD_TOKEN), None] {
        if refusal.is_none() {
            end_tokens(&servers);
        }
        eventually(
            "the member replies within the time of the check",
            async || {
                relay.clear();
                if let Some(refusal) = refusal {
                    relay.refuse("Status", refusal);
                }
                let Err(problem) = transport.check().await else {
                    return true;
                };
                // The version shows that the member has replied.
                if problem.to_string().contains("upgrade to") {
                    return true;
                }
                assert!(
                    problem.to_string().contains("in time"),
                    "{refusal:?}: {problem}"
                );
                false
            },
        )
        .await;
    }
}
