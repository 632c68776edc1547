//! The server requires a password, and the URL has none.
//!
//! Redis then refuses a command with over 10 arguments, or with one over 16 KiB, as a protocol
//! error.

use std::fmt::{Debug, Display};
use std::time::Duration;

use redlock_claims::{Claims, Error};
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers};
use redlock_tokio::{CauseKind, Config, Manager};

/// Returns a manager without a connection. The server closes one after a protocol error, which
/// would fail the next call.
fn manager(server: &Server) -> Manager {
    manager_at(server.address())
}

fn manager_at(address: &str) -> Manager {
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    Manager::single(format!("redis://{address}"), config.build().unwrap()).unwrap()
}

fn start() -> Option<Server> {
    may_own_servers().then(|| Server::builder().direct().password("secret").start())
}

fn over_16_kib() -> String {
    "x".repeat(16 * 1_024 + 1)
}

/// Checks the kind and the code, by which a program recognizes a missing password.
#[track_caller]
fn assert_code<T: Debug>(result: Result<T, Error>) {
    let Err(Error::Server(fault)) = result else {
        panic!("{result:?}");
    };
    let cause = fault.cause();
    let expected = (CauseKind::Server, Some("NOAUTH"));
    assert_eq!((cause.kind(), cause.code()), expected, "{cause}");
}

#[track_caller]
fn assert_text<T: Debug>(result: Result<T, impl Display>) {
    let text = result.unwrap_err().to_string();
    assert!(text.contains("NOAUTH Authentication required"), "{text}");
}

#[tokio::test]
async fn each_call_of_a_queue_reports_noauth() {
    redlock_tests::needs!(Users);
    let Some(server) = start() else { return };
    let queue = || Claims::new(&manager(&server), "jobs").unwrap();

    assert_code(queue().add("a", "").await);
    assert_code(queue().add("a", over_16_kib()).await);
    assert_code(queue().add_in(HANG_LIMIT, "a", "").await);
    assert_code(queue().add_or_update("a", "").await);
    for added in queue().add_many(&[("a", ""), ("b", "")]).await {
        assert_code(added);
    }

    assert_code(queue().counts().await);
    assert_code(queue().status().await);
    assert_code(queue().claimed(1).await);
    assert_code(queue().failed(1).await);
    assert_code(queue().revive("a").await);
    assert_code(queue().remove("a").await);
    assert_code(queue().clear_failed(Duration::ZERO).await);

    assert_text(queue().try_claim().await);
}

#[tokio::test]
async fn leases_with_long_commands_report_noauth() {
    redlock_tests::needs!(Users);
    let Some(server) = start() else { return };

    assert_text(manager(&server).lock(over_16_kib()).try_acquire().await);
    assert_text(manager(&server).holder(over_16_kib()).await);

    let resources = ["a", "b", "c", "d", "e", "f", "g", "h"];
    assert_text(manager(&server).lock_all(resources).try_acquire().await);
}

#[tokio::test]
async fn url_with_a_database_reports_noauth() {
    redlock_tests::needs!(Users);
    let Some(server) = start() else { return };
    let manager = manager_at(&format!("{}/2", server.address()));

    assert_code(Claims::new(&manager, "jobs").unwrap().counts().await);
    assert_text(manager.lock("a").try_acquire().await);
}
