//! A connection breaks while the client lacks DNS, threads, file descriptors, local ports or credentials.

use std::assert_matches;
use std::future::ready;
use std::panic;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redis::cmd;
use redlock_driver::{
    Address, BasicAuth, Config, Connect, Error, IntoNode, Lease, Manager, credentials_fn,
};
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{
    Cluster, Dns, DnsAnswer, EtcdCluster, HANG_LIMIT, Relay, SentinelDeployment, Server, Shortage,
    Stopwatch, may_own_servers, wait_until,
};
use redlock_tests::tls::{Authority, TlsCluster, TlsServer};
use redlock_tokio::Tokio;
use smol::block_on;
use tokio::runtime::Runtime;

use crate::{certificates, client, provider};

const SHORTAGES: [(Shortage, &str); 3] = [
    (Shortage::Threads, "cannot start a thread"),
    (Shortage::Descriptors, "no free file descriptor"),
    (Shortage::Ports, "no free local port"),
];

const NO_ANSWER: &str = "failed to lookup address";

/// A manager with a lease. Each of its methods repeats a call until that has the expected result.
struct Holder<R: Connect> {
    manager: Manager<R>,
    lease: Lease<R>,
}

impl<R: Connect + Default> Holder<R> {
    fn new(node: impl IntoNode<R>) -> Self {
        let config = Config::builder()
            .ttl(10 * HANG_LIMIT)
            .attempts(1)
            .build()
            .unwrap();
        let manager = Manager::single(node, config).unwrap();
        Self {
            lease: block_on(manager.lock("held").acquire_within(HANG_LIMIT)).unwrap(),
            manager,
        }
    }

    fn renews(&self) {
        wait_until("the lease is renewed", HANG_LIMIT, || {
            block_on(self.lease.extend(10 * HANG_LIMIT)).is_ok()
        });
    }

    fn acquires(&self) {
        drop(block_on(self.manager.lock("new").acquire_within(HANG_LIMIT)).unwrap());
        self.renews();
    }

    fn fails_with(&self, words: &str) {
        let watch = Stopwatch::start();
        wait_until(words, 2 * HANG_LIMIT, || {
            let error = block_on(self.manager.lock("refused").acquire())
                .unwrap_err()
                .to_string();
            assert!(watch.elapsed() < HANG_LIMIT, "{words}: {error}");
            error.contains(words)
        });
    }

    fn close(self) {
        block_on(self.manager.close_within(HANG_LIMIT));
    }
}

/// Runs a test in a process of its own, with a tokio runtime at hand. It fails if any thread panics.
fn in_namespace(test: impl FnOnce(&Dns)) {
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let (print, runtime) = (panic::take_hook(), Runtime::new().unwrap());
    panic::set_hook(Box::new(move |info| {
        HAS_PANICKED.store(true, Ordering::Relaxed);
        print(info);
    }));
    let _entered = runtime.enter();
    provider();
    // With this order, glibc reports an outage as an unknown name.
    dns.set_sources("dns files");
    test(&dns);
    assert!(!HAS_PANICKED.load(Ordering::Relaxed));
}

fn by_name(url: &str) -> String {
    url.replace("127.0.0.1", Dns::HOST)
}

/// Closes the connections of all other clients.
fn cut(admin: &mut redis::Connection) {
    for kind in ["normal", "pubsub"] {
        cmd("CLIENT")
            .arg(&["KILL", "TYPE", kind])
            .exec(admin)
            .unwrap();
    }
}

fn shortages_pass<R: Connect + Default>(dns: &Dns) {
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity(Dns::HOST), false);
    let plain = redis::Client::open(by_name(&format!(
        "redis://127.0.0.1:{}",
        server.server.port()
    )))
    .unwrap();
    let mut admin = server.server.connection();
    for client in [plain, client(&by_name(&server.url()), &authority, None)] {
        let holder = Holder::<R>::new(client);
        for (shortage, words) in SHORTAGES {
            shortage.during(dns, || {
                cut(&mut admin);
                holder.fails_with(words);
                if shortage == Shortage::Threads {
                    holder.renews();
                }
            });
            holder.acquires();
        }
        holder.close();
    }
}

#[test]
fn shortages_pass_on_tokio() {
    in_namespace(shortages_pass::<Tokio>);
}

#[test]
fn shortages_pass_on_smol() {
    in_namespace(shortages_pass::<redlock_smol::Smol>);
}

/// smol itself panics here.
#[test]
fn shortage_passes_before_the_start_of_smol() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let server = Server::start();
    let lock = redlock_smol::Manager::single(server.url(), crate::config())
        .unwrap()
        .lock("a");
    block_on(smol::Timer::after(Duration::from_millis(1)));
    Shortage::Threads.during(&dns, || {
        assert_matches!(block_on(lock.acquire()), Err(Error::NoRuntime));
    });
    block_on(block_on(lock.acquire()).unwrap().release()).unwrap();
}

#[test]
fn shortages_pass_on_async_std() {
    in_namespace(shortages_pass::<redlock_async_std::AsyncStd>);
}

#[test]
fn shortages_pass_on_the_background_thread_and_before_its_start() {
    in_namespace(|dns| {
        let server = Server::start();
        let lock = redlock_blocking::Manager::single(server.url(), crate::config())
            .unwrap()
            .lock("a");
        for shortage in [Shortage::Descriptors, Shortage::Threads] {
            shortage.during(dns, || {
                assert_matches!(lock.acquire(), Err(Error::NoRuntime));
            });
        }
        lock.acquire().unwrap().release().unwrap();
        shortages_pass::<redlock_blocking::BackgroundThread>(dns);
    });
}

#[test]
fn shortages_pass_on_etcd() {
    in_namespace(|dns| {
        let (ours, other) = (EtcdCluster::start(1), EtcdCluster::start(1));
        let address = |cluster: &EtcdCluster| cluster.urls()[0].replace("http://", "");
        let relay = Relay::start(address(&ours));
        let node = |address: &str| EtcdNode::new([by_name(&format!("http://{address}"))]);
        let holder = Holder::<Tokio>::new(node(&address(&ours)));
        ours.kill(0);
        for (shortage, words) in SHORTAGES {
            // Without a thread for the look-up, the last address is tried.
            shortage.during(dns, || {
                holder.fails_with(if shortage == Shortage::Threads {
                    "refused ("
                } else {
                    words
                });
            });
        }
        ours.restart(0);
        Shortage::Threads.during(dns, || holder.acquires());
        holder.acquires();
        holder.close();

        // During an outage of DNS, the last address leads to another cluster, whose revision is higher.
        let holder = Holder::<Tokio>::new(node(relay.address()));
        let foreign = Holder::<Tokio>::new(node(&address(&other)));
        (0..30).for_each(|_| foreign.renews());
        dns.answer(DnsAnswer::Failure);
        relay.set_target(address(&other));
        relay.reset_all();
        holder.fails_with(NO_ANSWER);
        relay.set_target(address(&ours));
        holder.acquires();
    });
}

#[test]
fn last_address_renews_a_lease_and_grants_none() {
    in_namespace(|dns| {
        let server = Server::builder().direct().password("sesame").start();
        let holder = Holder::<Tokio>::new(by_name(&server.url()));
        for answer in [DnsAnswer::Failure, DnsAnswer::NoSuchName] {
            dns.answer(answer);
            cut(&mut server.connection());
            holder.renews();
            holder.fails_with(NO_ANSWER);
            assert!(!block_on(holder.manager.probe("a")).unwrap().is_usable());
            dns.answer(DnsAnswer::After(Duration::ZERO));
            holder.acquires();
            wait_until("the node is back", HANG_LIMIT, || {
                block_on(holder.manager.probe("a")).unwrap().is_usable()
            });
        }
    });
}

#[test]
fn shortages_and_an_outage_of_dns_pass_behind_sentinels_and_on_a_cluster() {
    in_namespace(|dns| {
        let (sentinel, cluster) = (SentinelDeployment::builder().start(), Cluster::start());
        let behind_sentinels = sentinel
            .sentinels()
            .iter()
            .chain(sentinel.all_servers())
            .collect();
        for (url, servers) in [
            (sentinel.url(), behind_sentinels),
            (cluster.url(), Vec::from_iter(cluster.servers())),
        ] {
            dns.answer(DnsAnswer::After(Duration::ZERO));
            let holder = Holder::<Tokio>::new(by_name(&url));
            let mut admins = Vec::from_iter(servers.iter().map(|server| server.connection()));
            Shortage::Descriptors.during(dns, || {
                admins.iter_mut().for_each(cut);
                holder.fails_with("no free file descriptor");
            });
            Shortage::Threads.during(dns, || holder.acquires());
            dns.answer(DnsAnswer::Failure);
            admins.iter_mut().for_each(cut);
            holder.acquires();
            holder.close();
        }
    });
}

#[test]
fn other_deployment_at_the_last_address_grants_no_lease() {
    in_namespace(|dns| {
        let (primaries, clusters) = (
            [(); 2].map(|()| Server::start()),
            [(); 2].map(|()| Cluster::start()),
        );
        let sentinels = primaries.each_ref().map(|primary| {
            Server::builder()
                .sentinel()
                .config(&format!(
                    "sentinel monitor m 127.0.0.1 {} 1\n",
                    primary.port()
                ))
                .start()
        });
        for (url, ours, other) in [
            (
                "redis+sentinel://HOST/m",
                vec![&sentinels[0], &primaries[0]],
                &sentinels[1],
            ),
            (
                "redis+cluster://HOST",
                clusters[0].servers().iter().collect(),
                &clusters[1].servers()[0],
            ),
        ] {
            dns.answer(DnsAnswer::After(Duration::ZERO));
            let relay = Relay::start(ours[0].address());
            let holder = Holder::<Tokio>::new(url.replace("HOST", &by_name(relay.address())));
            dns.answer(DnsAnswer::Failure);
            relay.set_target(other.address());
            let before = relay.connections();
            for server in ours {
                server.kill();
            }
            wait_until(
                "the other deployment is asked again and again",
                HANG_LIMIT,
                || {
                    assert!(
                        block_on(holder.manager.lock("new").try_acquire()).is_err(),
                        "{url}"
                    );
                    relay.connections() > before + 3
                },
            );
        }
    });
}

#[test]
fn providers_that_panic_cost_no_lease() {
    if !may_own_servers() {
        return;
    }
    provider();
    let authority = Authority::new();
    let (cluster, panics) = (
        TlsCluster::start(&authority),
        Arc::new(AtomicBool::new(true)),
    );
    let switch = Arc::clone(&panics);
    let check = move || assert!(!switch.load(Ordering::Relaxed), "a provider panics");
    let (check_too, certificates) = (
        check.clone(),
        certificates(&authority, Some(&authority.identity("locker"))),
    );
    let address = Address::from(cluster.url())
        .set_credentials_provider(credentials_fn(move || {
            check();
            ready(Ok(BasicAuth::new("default".into(), "any".into())))
        }))
        .set_certificates_provider(move || {
            check_too();
            ready(Ok(certificates.clone()))
        });
    let manager = redlock_smol::Manager::single(address, crate::config()).unwrap();
    assert!(
        block_on(manager.lock("held").acquire())
            .unwrap_err()
            .to_string()
            .contains("panicked")
    );
    assert!(
        block_on(manager.verify(HANG_LIMIT)).unwrap().nodes[0]
            .server
            .is_err()
    );
    panics.store(false, Ordering::Relaxed);
    let holder = Holder {
        lease: block_on(manager.lock("held").acquire_within(HANG_LIMIT)).unwrap(),
        manager,
    };
    panics.store(true, Ordering::Relaxed);
    cut(&mut cluster.primary.server.connection());
    holder.acquires();
}
