//! Leases over TLS on real servers, through every adapter.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

#[cfg(target_os = "linux")]
mod shortage;
mod slow;

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::{Client, ClientTlsConfig, TlsCertificates};
use redlock_driver::{Address, Cause, CauseKind, Config, Connect, Error, Manager, Node, Outcome};
use redlock_tests::harness::{HANG_LIMIT, Primary, Server, Stopwatch, may_own_servers, wait_until};
use redlock_tests::suite::server::restore::assert_leases_are_kept;
use redlock_tests::tls::{Authority, Identity, TlsCluster, TlsServer};

use self::slow::{late_step_is_named, slow_look_up_is_outlasted};

fn config() -> Config {
    let config = Config::builder().ttl(10 * HANG_LIMIT).attempts(1);
    config.operation_timeout(HANG_LIMIT).build().unwrap()
}

fn provider() {
    // Later calls fail, which does not matter.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

fn client(url: &str, authority: &Authority, identity: Option<&Identity>) -> Client {
    Client::build_with_tls(url, certificates(authority, identity)).unwrap()
}

fn certificates(authority: &Authority, identity: Option<&Identity>) -> TlsCertificates {
    TlsCertificates {
        client_tls: identity.map(|identity| ClientTlsConfig {
            client_cert: identity.certificate.clone().into_bytes(),
            client_key: identity.key.clone().into_bytes(),
        }),
        root_cert: Some(authority.certificate().into_bytes()),
    }
}

async fn all_of_it<R: Connect + Default>(client: Client, server: &TlsServer) {
    let manager: Manager<R> = Manager::single(client, config()).unwrap();
    for lock in [
        manager.lock("tls"),
        manager.lock("tls").fencing("tls:fence"),
    ] {
        let lease = lock.acquire().await.unwrap();
        let held = server.server.get("tls");
        assert_eq!(held.as_deref(), Some(lease.token().to_hex().as_str()));
        lease.extend(20 * HANG_LIMIT).await.unwrap();
        assert_matches!(
            lock.acquire().await,
            Err(Error::NotAcquired(failure)) if failure.is_taken()
        );
        lease.release().await.unwrap();
        assert_eq!(server.server.get("tls"), None);
    }
    assert!(
        manager.verify(HANG_LIMIT).await.unwrap().nodes[0]
            .server
            .is_ok()
    );
    manager.close().await;
}

async fn private_authority_is_accepted<R: Connect + Default>() {
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), false);
    for url in [server.url(), format!("{}?protocol=resp3", server.url())] {
        all_of_it::<R>(client(&url, &authority, None), &server).await;
    }
}

async fn client_certificates_are_sent<R: Connect + Default>() {
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), true);
    let identity = authority.identity("locker.example");
    for url in [server.url(), format!("{}?protocol=resp3", server.url())] {
        all_of_it::<R>(client(&url, &authority, Some(&identity)), &server).await;
    }
}

async fn leases_outlast_a_crash<R: Connect + Default>() {
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), false);
    let client = client(&server.url(), &authority, None);

    let connect = || Manager::<R>::single(client.clone(), config()).unwrap();
    let servers = [Primary::clone(&server.server)];
    assert_leases_are_kept(connect, &servers, move || server.server.restart()).await;
}

/// Acquires until the fault of the only node is one of the expected ones.
async fn cause<R: Connect + Default>(client: Client, expected: &[&str]) -> Cause {
    let manager: Manager<R> = Manager::single(client, config()).unwrap();
    let watch = Stopwatch::start();
    let mut asked = 0;
    loop {
        let failure = match manager.lock("tls").acquire().await.unwrap_err() {
            Error::NotAcquired(failure) => failure,
            other => panic!("{other}"),
        };
        assert!(failure.is_unreachable(), "{failure}");
        let Outcome::Fault(fault) = &failure.quorum.nodes[0].outcome else {
            panic!("{failure}")
        };
        let (cause, text) = (fault.cause().clone(), fault.cause().to_string());
        asked += 1;
        // Checks the second fault, which may come from a stored state of the node.
        if asked > 1 && expected.iter().any(|expected| text.contains(expected)) {
            return cause;
        }
        assert!(watch.elapsed() < HANG_LIMIT, "{text}, and not {expected:?}");
        R::default()
            .sleep_until(R::default().now().saturating_add(Duration::from_millis(20)))
            .await;
    }
}

async fn certificate_errors_are_reported<R: Connect + Default>() {
    let (authority, other) = (Authority::new(), Authority::new());
    let good = authority.identity("127.0.0.1");
    let [open, closed] =
        [false, true].map(|clients_too| TlsServer::start(&authority, &good, clients_too));
    let elsewhere = TlsServer::start(&authority, &authority.identity("redis.example"), false);
    let expired = TlsServer::start(&authority, &authority.expired_identity("127.0.0.1"), false);
    let plain = format!("rediss://{}/", open.server.address());

    let cases = [
        (
            "an authority that is not the server's",
            client(&open.url(), &other, None),
            "UnknownIssuer",
        ),
        (
            "the system's authorities",
            Client::open(open.url()).unwrap(),
            "UnknownIssuer",
        ),
        (
            "a certificate for another name",
            client(&elsewhere.url(), &authority, None),
            "not valid for name",
        ),
        (
            "a certificate of the past",
            client(&expired.url(), &authority, None),
            "xpired",
        ),
        (
            "no client certificate",
            client(&closed.url(), &authority, None),
            "CertificateRequired",
        ),
        (
            "a client certificate of another authority",
            client(
                &closed.url(),
                &authority,
                Some(&other.identity("locker.example")),
            ),
            "UnknownCA",
        ),
    ];
    for (what, client, expected) in cases {
        let cause = cause::<R>(client, &[expected]).await;
        assert_eq!(cause.kind(), CauseKind::Rejected, "{what}: {cause}");
    }
    // The server takes the TLS handshake for a command. It either replies or waits for the rest.
    let manager: Manager<R> =
        Manager::single(client(&plain, &authority, None), Config::default()).unwrap();
    let failure = manager.lock("tls").try_acquire().await.unwrap_err();
    assert_matches!(&failure, Error::NotAcquired(failure) if failure.is_unreachable());
    let cause = cause::<R>(
        Client::open(format!("redis://{}/", open.address())).unwrap(),
        &[""],
    )
    .await;
    assert_eq!(
        cause.kind(),
        CauseKind::Unreachable,
        "without TLS to a port with it: {cause}"
    );

    // Afterwards the server still works.
    all_of_it::<R>(client(&open.url(), &authority, None), &open).await;
}

/// The address comes from a sentinel, and the certificates from `primary_like`.
async fn sentinels_are_reached_over_tls<R: Connect + Default>() {
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), false);
    let client = client(&server.url(), &authority, None);
    // The server is no sentinel. Its error shows that it was asked over TLS.
    let node = Node::sentinel([client.clone()], "mymaster").primary_like(client);
    let manager: Manager<R> = Manager::single(node, config()).unwrap();
    // A sentinel has 500 ms to reply, with the handshake. A busy machine may need several attempts.
    let watch = Stopwatch::start();
    loop {
        let refused = manager.lock("tls").acquire().await.unwrap_err().to_string();
        if refused.contains("unknown command") && refused.contains("SENTINEL") {
            return;
        }
        assert!(watch.elapsed() < HANG_LIMIT, "{refused}");
        R::default()
            .sleep_until(
                R::default()
                    .now()
                    .saturating_add(Duration::from_millis(100)),
            )
            .await;
    }
}

async fn member_may_have_a_certificate_for_the_url_its_name_or_its_address<R: Connect + Default>() {
    let authority = Authority::new();
    let cluster = TlsCluster::start(&authority);
    let (seed, primary) = (&cluster.seed.server, &cluster.primary.server);
    let url = format!("{},127.0.0.2:{}", cluster.url(), cluster.seed.port());
    let address = Address::from(url).set_certificates(certificates(
        &authority,
        Some(&authority.identity("locker")),
    ));
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .retry_delay(5 * HANG_LIMIT);
    let manager =
        || Manager::<R>::single(address.clone(), config.clone().build().unwrap()).unwrap();

    // One manager for all names, because it remembers the one that was right the last time.
    let waiting = manager();
    for name in ["localhost", "127.0.0.2", "primary.example", "127.0.0.1"] {
        cluster.primary.set_identity(&authority.identity(name));
        let held = manager()
            .lock(name)
            .try_acquire()
            .await
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(
            waiting.verify(HANG_LIMIT).await.unwrap().nodes[0]
                .server
                .is_ok(),
            "{name}"
        );
        held.release().await.unwrap();
    }

    cluster
        .primary
        .set_identity(&authority.identity("localhost"));
    let held = manager().lock("tls").try_acquire().await.unwrap();
    let release = async {
        let watch = Stopwatch::start();
        while primary.info("tracking_total_keys").as_deref() == Some("0") {
            assert!(watch.elapsed() < HANG_LIMIT, "the waiter does not listen");
            R::default()
                .sleep_until(R::default().now().saturating_add(Duration::from_millis(20)))
                .await;
        }
        held.release().await.unwrap();
    };
    let (lease, ()) =
        smol::future::zip(waiting.lock("tls").acquire_within(2 * HANG_LIMIT), release).await;
    lease.unwrap().release().await.unwrap();

    for (identity, expected) in [
        (authority.identity("other.example"), "not valid for name"),
        (authority.identity("127.0.0.3"), "not valid for name"),
        (authority.expired_identity("localhost"), "xpired"),
        (Authority::new().identity("localhost"), "UnknownIssuer"),
    ] {
        cluster.primary.set_identity(&identity);
        let refused = manager()
            .lock("tls")
            .try_acquire()
            .await
            .unwrap_err()
            .to_string();
        assert!(refused.contains(expected), "{refused}");
    }

    // Here the host to connect to is a name, which must be looked up, and the certificate is for the address.
    cluster
        .primary
        .set_identity(&authority.identity("127.0.0.1"));
    primary.config_set("cluster-announce-hostname", "localhost");
    seed.config_set("cluster-preferred-endpoint-type", "hostname");
    wait_until("the name is known", HANG_LIMIT, || {
        let nodes: String = redis::cmd("CLUSTER")
            .arg("NODES")
            .query(&mut seed.connection())
            .unwrap();
        nodes.contains(",localhost")
    });
    let address = Address::from(cluster.url());
    let address = address.set_certificates(certificates(
        &authority,
        Some(&authority.identity("locker")),
    ));
    let manager = Manager::<R>::single(address, config.build().unwrap()).unwrap();
    manager
        .lock("tls")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[tokio::test]
async fn member_that_gets_its_first_slot_may_have_a_certificate_for_its_name() {
    if !may_own_servers() {
        return;
    }
    provider();
    let authority = Authority::new();
    let (cluster, identity) = (TlsCluster::start(&authority), authority.identity("locker"));
    let address =
        Address::from(cluster.url()).set_certificates(certificates(&authority, Some(&identity)));
    let lock = redlock_tokio::Manager::single(address, config())
        .unwrap()
        .lock("{a}");
    lock.try_acquire().await.unwrap().release().await.unwrap();

    cluster
        .seed
        .set_identity(&authority.identity("new.example"));
    cluster
        .seed
        .server
        .config_set("cluster-announce-hostname", "new.example");
    let [mut new, mut old] =
        [&cluster.seed, &cluster.primary].map(|member| member.server.connection());
    wait_until("the name is known", HANG_LIMIT, || {
        redis::cmd("CLUSTER")
            .arg("NODES")
            .query::<String>(&mut old)
            .unwrap()
            .contains("new.example")
    });
    let id: String = redis::cmd("CLUSTER").arg("MYID").query(&mut new).unwrap();
    for member in [&mut new, &mut old] {
        redis::cmd("CLUSTER")
            .arg(("SETSLOT", 15_495, "NODE", &id))
            .exec(member)
            .unwrap();
    }
    wait_until("it is ready", HANG_LIMIT, || {
        redis::cmd("GET").arg("{a}").exec(&mut new).is_ok()
    });
    let _lease = lock.try_acquire().await.unwrap();
    assert!(cluster.seed.server.get("{a}").is_some());
}

#[test]
fn blocking_adapter_accepts_a_member_with_a_certificate_for_the_url() {
    if !may_own_servers() {
        return;
    }
    provider();
    let authority = Authority::new();
    let (cluster, identity) = (TlsCluster::start(&authority), authority.identity("locker"));
    let address =
        Address::from(cluster.url()).set_certificates(certificates(&authority, Some(&identity)));
    let manager = redlock_blocking::Manager::single(address, config()).unwrap();
    manager
        .lock("tls")
        .try_acquire()
        .unwrap()
        .release()
        .unwrap();
}

#[tokio::test]
async fn certificates_reach_the_servers_that_sentinels_and_clusters_name() {
    if !may_own_servers() {
        return;
    }
    provider();
    let authority = Authority::new();
    let identity = authority.identity("127.0.0.1");
    let start = |server| TlsServer::start_with(server, &authority, &identity, true);
    let address = |url: String| {
        Address::from(url).set_certificates(certificates(&authority, Some(&identity)))
    };
    let shard = start(
        Server::builder()
            .direct()
            .arg("--cluster-enabled", "yes")
            .arg("--tls-cluster", "yes"),
    );
    let (mut admin, slots) = (shard.server.connection(), (0..16_384).collect::<Vec<_>>());
    redis::cmd("CLUSTER")
        .arg("ADDSLOTS")
        .arg(slots)
        .exec(&mut admin)
        .unwrap();
    let primary = start(Server::builder().direct());
    let monitor = format!(
        "tls-replication yes\nsentinel monitor m {} 1\n",
        primary.address().replace(':', " ")
    );
    let sentinel = start(Server::builder().sentinel().config(&monitor));
    wait_until("the cluster is ready", HANG_LIMIT, || {
        redis::cmd("GET").arg("tls").exec(&mut admin).is_ok()
    });

    for (url, server) in [
        (format!("rediss+cluster://{}", shard.address()), &shard),
        (
            format!("rediss+sentinel://{}/m", sentinel.address()),
            &primary,
        ),
    ] {
        let refused =
            redlock_tokio::Manager::single(address(url.replace("rediss", "redis")), config());
        assert!(
            refused
                .unwrap_err()
                .to_string()
                .contains("certificates need TLS")
        );
        let manager = redlock_tokio::Manager::single(address(url), config()).unwrap();
        let _lease = manager.lock("tls").acquire().await.unwrap();
        assert!(server.server.get("tls").is_some());
    }
    let manager =
        redlock_tokio::Manager::single(Node::sentinel([address(sentinel.url())], "m"), config());
    let refused = manager
        .unwrap()
        .lock("other")
        .acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("primary_like(\"rediss://any\")"),
        "{refused}"
    );
}

#[tokio::test]
async fn provider_is_asked_for_the_certificates_of_all_servers() {
    if !may_own_servers() {
        return;
    }
    provider();
    let authority = Authority::new();
    let start =
        |server| TlsServer::start_with(server, &authority, &authority.identity("127.0.0.1"), true);
    let (cluster, primary) = (
        TlsCluster::start(&authority),
        start(Server::builder().direct()),
    );
    let monitor = format!(
        "tls-replication yes\nsentinel monitor m 127.0.0.1 {} 1\n",
        primary.port()
    );
    let sentinel = start(Server::builder().sentinel().config(&monitor));
    let [valid, expired] = [
        authority.identity("locker"),
        authority.expired_identity("locker"),
    ];
    let mismatched = Identity {
        key: expired.key.clone(),
        ..valid.clone()
    };

    for (url, server) in [
        (primary.url(), &primary.server),
        (
            format!("rediss+sentinel://{}/m", sentinel.address()),
            &primary.server,
        ),
        (cluster.url(), &cluster.primary.server),
    ] {
        let current = Arc::new(Mutex::new(certificates(&authority, Some(&mismatched))));
        let replace =
            |identity| *current.lock().unwrap() = certificates(&authority, Some(identity));
        let manager = |url: &str| {
            let current = Arc::clone(&current);
            let provide = move || std::future::ready(Ok(current.lock().unwrap().clone()));
            redlock_tokio::Manager::single(
                Address::from(url).set_certificates_provider(provide),
                config(),
            )
        };
        let refused = manager(&url.replace("rediss", "redis"))
            .unwrap_err()
            .to_string();
        assert!(refused.contains("certificates need TLS"), "{refused}");
        let refused = manager(&url)
            .unwrap()
            .lock("tls")
            .acquire()
            .await
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("no certificates: the private key does not belong"),
            "{refused}"
        );

        replace(&expired);
        let lock = manager(&url).unwrap().lock("tls");
        assert!(lock.acquire().await.is_err(), "{url}");
        replace(&valid);
        let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
        replace(&mismatched);
        redis::cmd("CLIENT")
            .arg(&["KILL", "TYPE", "normal"])
            .exec(&mut server.connection())
            .unwrap();
        // The first extension may be sent on the connection that was closed.
        if lease.extend(20 * HANG_LIMIT).await.is_err() {
            lease.extend(20 * HANG_LIMIT).await.unwrap();
        }
        lease.release().await.unwrap();
    }
}

#[tokio::test]
async fn primary_of_sentinels_may_have_a_certificate_for_the_url_and_for_no_other_name() {
    if !may_own_servers() {
        return;
    }
    provider();
    let authority = Authority::new();
    let start =
        |server| TlsServer::start_with(server, &authority, &authority.identity("localhost"), false);
    let primary = start(Server::builder().direct());
    let monitor = format!(
        "tls-replication yes\nsentinel monitor m 127.0.0.1 {} 1\n",
        primary.port()
    );
    let sentinel = start(Server::builder().sentinel().config(&monitor));
    let url = format!("rediss+sentinel://localhost:{}/m", sentinel.port());
    let address = Address::from(url).set_certificates(certificates(&authority, None));
    let lock = || {
        redlock_tokio::Manager::single(address.clone(), config())
            .unwrap()
            .lock("tls")
    };

    lock().acquire().await.unwrap().release().await.unwrap();
    primary.set_identity(&authority.identity("another"));
    let refused = lock().acquire().await.unwrap_err().to_string();
    assert!(refused.contains("not valid for name"), "{refused}");
}

macro_rules! tests {
    ($module:ident, $adapter:ty, $block_on:path) => {
        tests! { @each $module, $adapter, $block_on,
            private_authority_is_accepted,
            client_certificates_are_sent,
            certificate_errors_are_reported,
            sentinels_are_reached_over_tls,
            leases_outlast_a_crash,
            late_step_is_named,
            slow_look_up_is_outlasted,
            member_may_have_a_certificate_for_the_url_its_name_or_its_address,
        }
    };
    (@each $module:ident, $adapter:ty, $block_on:path, $($test:ident),* $(,)?) => {
        mod $module {
            $(
                #[test]
                fn $test() {
                    super::provider();
                    if super::may_own_servers() {
                        $block_on(super::$test::<$adapter>());
                    }
                }
            )*
        }
    };
}

fn on_tokio(test: impl Future<Output = ()>) {
    tokio::runtime::Runtime::new().unwrap().block_on(test);
}

tests!(tokio_adapter, redlock_tokio::Tokio, crate::on_tokio);
tests!(smol_adapter, redlock_smol::Smol, smol::block_on);
tests!(
    async_std_adapter,
    redlock_async_std::AsyncStd,
    async_std::task::block_on
);
