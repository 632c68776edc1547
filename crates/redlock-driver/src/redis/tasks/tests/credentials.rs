//! A provider returns the credentials of each connection.

use std::assert_matches;
use std::sync::Mutex;

use redis::{BasicAuth, RedisResult};

use super::*;
use crate::redis::{Server, credentials_fn};
use crate::runtime::lock;

/// A node whose provider of credentials returns this password.
fn rig_with(
    dials: impl IntoIterator<Item = FakeDial>,
    password: &Arc<Mutex<RedisResult<&'static str>>>,
) -> (FakeServer, Arc<ManagedConnection<FakeServer>>) {
    let (server, password) = (FakeServer::new(dials), Arc::clone(password));
    let provider = credentials_fn(move || {
        let password = lock(&password).clone();
        async move { Ok(BasicAuth::new(String::new(), password?.to_owned())) }
    });
    let address = Server::with_provider(FakeServer::client(), Arc::new(provider));
    let node = ManagedConnection::new(
        server.clone(),
        address.into(),
        Arc::from("node"),
        ManagedOptions::default(),
    );
    (server, node)
}

fn wrong_password() -> FakeDial {
    FakeDial::Say(
        (
            ErrorKind::AuthenticationFailed,
            "Password authentication failed",
        )
            .into(),
    )
}

#[tokio::test(start_paused = true)]
async fn provider_is_asked_for_each_connection() {
    let password = Arc::new(Mutex::new(Ok("first")));
    let (server, node) = rig_with([], &password);
    prove(&server, &node, 0).await;
    *lock(&password) = Ok("second");
    server.hang_up(0);
    let _lost = send(&node, &set(1, 1_000)).await;
    server.hang_up(0);
    settle().await;
    *lock(&password) = Ok("third");
    let mut watch = node.watch(&Arc::from("k")).unwrap();
    let looked = tokio::spawn(std::future::poll_fn(move |cx| watch.poll_state(cx)));
    settle().await;
    assert_eq!(server.passwords(), ["first", "second", "third"]);
    looked.abort();
}

#[tokio::test(start_paused = true)]
async fn failed_provider_is_named_without_secrets() {
    let table: [(RedisError, &str); 3] = [
        (
            io::Error::other("no token hunter3").into(),
            "no credentials: other error",
        ),
        (
            (
                ErrorKind::AuthenticationFailed,
                "the token service down",
                "hunter3".to_owned(),
            )
                .into(),
            "no credentials: the token service down",
        ),
        (
            redis::make_extension_error("NOPERM".into(), Some("hunter3".into())),
            "no credentials: NOPERM",
        ),
    ];
    for (error, detail) in table {
        let (server, node) = rig_with([], &Arc::new(Mutex::new(Err(error))));
        let down = send(&node, &set(1, 1_000)).await.await.unwrap();
        let cause = Cause::described(CauseKind::Unreachable, detail)
            .with_problem(Problem::NoCredentials)
            .with_step(Some(redlock_core::ConnectStep::Provider));
        assert_eq!(down, Err(Fault::NotExecuted(cause)));
        assert_eq!(server.dialled(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_provider_is_named_and_may_finish() {
    let calls = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&calls);
    let provider = credentials_fn(move || {
        *lock(&counted) += 1;
        async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            Ok(BasicAuth::default())
        }
    });
    let server = FakeServer::new([]);
    let address = Server::with_provider(FakeServer::client(), Arc::new(provider));
    let node = ManagedConnection::new(
        server.clone(),
        address.into(),
        Arc::from("node"),
        ManagedOptions::default(),
    );
    let late = Problem::NoConnection
        .cause()
        .waiting_for(Some(redlock_core::ConnectStep::Provider));
    assert_eq!(
        send(&node, &set(1, 10_000)).await.await.unwrap(),
        Err(Fault::NotExecuted(late))
    );
    after(3_001).await;
    served(&server, &node, 0).await;
    assert_eq!(*lock(&calls), 1);
}

/// A file with a password may be outdated, empty or missing while it is replaced.
#[tokio::test(start_paused = true)]
async fn credentials_that_were_refused_or_missing_are_asked_for_again_soon() {
    for (first, refusals) in [
        (Ok("old"), 1),
        (Err(io::Error::other("no such file").into()), 0),
    ] {
        let password = Arc::new(Mutex::new(first));
        let (server, node) = rig_with(vec![wrong_password(); refusals], &password);
        assert!(send(&node, &set(1, 1_000)).await.await.unwrap().is_err());
        *lock(&password) = Ok("new");
        after(50).await;
        prove(&server, &node, 0).await;
        assert_eq!(server.passwords().last().unwrap(), "new");
    }
}

/// The credentials have expired on an open connection.
#[tokio::test(start_paused = true)]
async fn server_that_wants_a_login_gets_new_credentials() {
    for refusal in [
        "NOAUTH Authentication required.",
        "ERR Protocol error: unauthenticated multibulk length",
        "ERR Protocol error: unauthenticated bulk length",
    ] {
        let password = Arc::new(Mutex::new(Ok("first")));
        let (server, node) = rig_with([], &password);
        prove(&server, &node, 0).await;
        *lock(&password) = Ok("second");
        let sent = send(&node, &set(1, 1_000)).await;
        server.reply(0, 1, Ok(error_reply(refusal)));
        assert_matches!(sent.await.unwrap(), Ok(Reply::Error(_)));
        settle().await;
        assert_eq!(server.passwords(), ["first", "second"], "{refusal}");
        prove(&server, &node, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn previous_credentials_serve_until_the_server_refuses_them() {
    let password = Arc::new(Mutex::new(Ok("first")));
    let (server, node) = rig_with([wrong_password(), wrong_password()], &password);
    assert!(send(&node, &set(1, 1_000)).await.await.unwrap().is_err());
    *lock(&password) = Err(io::Error::from(io::ErrorKind::NotFound).into());
    after(1_000).await;
    let fault = send(&node, &set(2, 10_000))
        .await
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(fault.cause().problem(), Problem::NoCredentials);
    after(1_000).await;
    prove(&server, &node, 0).await;
    assert_eq!(server.passwords(), ["first"; 3]);
}
