//! When a manager logs in, and how often.

use std::assert_matches;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join_all, select_all};
use redlock_driver::{
    Command, CommandId, Fault, Intent, NodeId, Runtime as _, Token, Transport as _, Ttl,
};
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, EtcdProxy, HANG_LIMIT, Relay, Stopwatch};
use redlock_tokio::{Manager, Tokio};

use super::{end_tokens, hasty, locker, with_password};
use crate::relay::{DENIED, GrpcRelay};
use crate::{HOUR, eventually, node, patient, require_password};

/// Reads a key until that succeeds. A read leaves nothing behind if it fails.
async fn gets_a_reply(manager: &Manager) {
    eventually("a read succeeds", async || {
        manager.holder("locks/r").await.is_ok()
    })
    .await;
}

/// No key changes after the backup, so the revision does not go back, as with `--bump-revision`.
#[tokio::test(flavor = "multi_thread")]
async fn managers_log_in_again_after_a_restore() {
    let servers = with_password(1);
    // Each login raises the raft index. The restored member must not reach that of the tokens.
    for _ in 0..40 {
        gets_a_reply(&locker(node(&servers), patient())).await;
    }
    let [patient, hasty] = [patient(), hasty()].map(|config| locker(node(&servers), config));
    gets_a_reply(&hasty).await;
    let lease = patient.lock("locks/held").acquire().await.unwrap();
    servers.restore(&servers.save());
    tokio::join!(lease.extend(HOUR), gets_a_reply(&hasty))
        .0
        .unwrap();
    lease.release().await.unwrap();
}

#[tokio::test]
async fn command_that_is_given_up_for_a_new_token_may_be_executed() {
    let (servers, runtime) = (with_password(1), Tokio::default());
    let relay = GrpcRelay::start(&servers).await;
    let transport = relay.node().transport(&runtime).unwrap();
    let token = Token::from_bytes([7; Token::LEN]);
    let send = async |intent| {
        let (id, node, deadline) = (
            CommandId::new(1),
            NodeId::new(0),
            runtime.now().saturating_add(HANG_LIMIT),
        );
        transport
            .send(&Command {
                id,
                node,
                deadline,
                key: "locks/r".into(),
                intent,
            })
            .await
    };
    send(Intent::SetNxPx {
        token,
        ttl: Ttl::new(HOUR).unwrap(),
    })
    .await
    .unwrap();
    let _held: Vec<_> = (0..30).map(|_| relay.hold_reply("Txn")).collect();
    let login = relay.hold_reply("Authenticate");
    let (reply, ()) = tokio::join!(send(Intent::CompareAndDelete { token }), async {
        let _login = login.await;
        relay.clear();
        relay.refuse("Txn", DENIED);
    });
    assert_matches!(reply, Err(Fault::Unknown(_)));
}

#[tokio::test]
async fn slow_login_outlasts_its_command() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let reader = relay.node().reader(&Tokio::default()).unwrap();
    let (before, login) = (servers.logins(), relay.hold_reply("Authenticate"));
    let login = tokio::select! {
        read = reader.read("locks/r", HANG_LIMIT) => unreachable!("{read:?}"),
        login = async {
            let login = login.await;
            // This caller waits for the other one's login, but only until its own deadline.
            reader.read("locks/r", Duration::from_millis(20)).await.unwrap_err();
            login
        } => login,
    };
    reader
        .read("locks/r", Duration::from_millis(100))
        .await
        .unwrap_err();
    drop(login);
    assert_eq!(reader.read("locks/r", HANG_LIMIT).await, Ok(None));
    assert_eq!(servers.logins(), before + 1);
}

/// Logins are late because of the distance, or with `REDLOCK_LONG` because they cost as much as by default.
#[tokio::test(flavor = "multi_thread")]
async fn managers_that_start_together_log_in_once_each() {
    let is_long = std::env::var_os("REDLOCK_LONG").is_some();
    let servers = EtcdCluster::builder()
        .arg("--bcrypt-cost", if is_long { "10" } else { "4" })
        .start(3);
    require_password(&servers);
    let relays: Vec<_> = servers
        .urls()
        .iter()
        .map(|url| Relay::start(url.replace("http://", "")))
        .collect();
    for relay in &relays {
        relay.delay_replies(Duration::from_millis(120));
    }
    let (count, node, timeout) = if is_long {
        (32, node(&servers), 2_000)
    } else {
        (4, EtcdNode::new(relays.iter().map(Relay::address)), 300)
    };
    let config = || hasty().operation_timeout(Duration::from_millis(timeout));
    let managers: Vec<_> = (0..count).map(|_| locker(node.clone(), config())).collect();
    let (before, watch) = (servers.logins(), Stopwatch::start());
    join_all(managers.iter().chain(&managers).map(gets_a_reply)).await;
    let (logins, took) = (servers.logins() - before, watch.elapsed());
    println!("{logins} logins of {count} managers in {took:?}");
    // A manager may log in again after 2 s without a reply.
    assert!((count..=count * (1 + took.as_secs() / 2)).contains(&logins));
}

#[tokio::test]
async fn login_goes_to_the_next_member_if_one_is_silent() {
    let servers = with_password(1);
    let (first, second) = (
        GrpcRelay::start(&servers).await,
        GrpcRelay::start(&servers).await,
    );
    let node = EtcdNode::new([first.address(), second.address()]);
    let [_status, first_login] =
        ["Status", "Authenticate"].map(|method| first.hold_request(method));
    let (manager, login) = (
        locker(node.clone(), patient()),
        second.hold_reply("Authenticate"),
    );
    tokio::join!(gets_a_reply(&manager), async {
        let _login = login.await;
        assert!(
            first_login.now_or_never().is_none(),
            "a member that replies to nothing gets no login"
        );
    });

    first.clear();
    // The first member freezes after it has got the login.
    let second_is_late = second.hold_request("Status");
    let (manager, login) = (locker(node, patient()), first.hold_request("Authenticate"));
    let _held = tokio::join!(gets_a_reply(&manager), async {
        let held = (login.await, first.hold_request("Status"));
        drop(second_is_late);
        held
    });
}

/// As when a follower has passed the login to a leader that has died.
#[tokio::test]
async fn holder_does_not_wait_for_a_login_that_a_running_member_has_lost() {
    let servers = with_password(1);
    let (first, second) = (
        GrpcRelay::start(&servers).await,
        GrpcRelay::start(&servers).await,
    );
    let manager = locker(
        EtcdNode::new([first.address(), second.address()]),
        patient(),
    );
    let lease = manager.lock("locks/r").acquire().await.unwrap();
    let logins = [&first, &second].map(|relay| relay.hold_request("Authenticate").boxed());
    end_tokens(&servers);
    let watch = Stopwatch::start();
    let (extended, _lost) = tokio::join!(lease.extend(HOUR), async { select_all(logins).await.0 });
    extended.unwrap();
    assert!(
        watch.elapsed() < Duration::from_secs(25),
        "the lost login is given up only after 30 s"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_renewed_through_the_proxy() {
    let servers = with_password(1);
    let proxy = EtcdProxy::start(&servers);
    let manager = locker(EtcdNode::new([proxy.address()]), patient());
    let lease = manager.lock("locks/r").acquire().await.unwrap();
    lease.extend(HOUR).await.unwrap();
    end_tokens(&servers);
    let watch = Stopwatch::start();
    lease.release().await.unwrap();
    assert_eq!(manager.holder("locks/r").await, Ok(None));

    let refused = manager.lock("others/r").try_acquire().await.unwrap_err();
    assert!(
        refused.to_string().contains("permission denied"),
        "{refused}"
    );
    assert!(
        watch.elapsed() < HANG_LIMIT * 3 / 4,
        "a refusal is not repeated until the deadline"
    );
}
