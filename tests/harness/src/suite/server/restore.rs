//! Held leases through a restart of their server, with the default restart guard.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use futures_util::future::{join, join_all, select};
use redis::cmd;
use redlock_driver::{Config, Lease, Lock, LossReason, Manager, Renewal};

use crate::harness::{
    Cluster, HANG_LIMIT, Primary, Relay, SentinelDeployment, Server, Warnings, may_own_servers,
};
use crate::suite::support::{
    Adapter, LONG, WITHOUT_WAITING, eventually, key, ms, redlock, sleep, timed, urls,
    wait_until_idle,
};

/// The defaults, with a ttl so long that no regular renewal falls into a test.
fn config() -> Config {
    Config::builder().ttl(LONG).build().unwrap()
}

fn single<R: Adapter>(url: &str) -> Manager<R> {
    Manager::single(url, config()).unwrap()
}

/// Plays `fault` on a thread while one manager holds a lease of each kind, and another tries to get them. Checks that
/// there is never a second holder, and that the leases are kept, with their keys on most of `servers`.
///
/// A machine that stalls for the length of the guard costs the leases, so `fault` may be played up to three times.
pub async fn assert_leases_are_kept<R: Adapter>(
    connect: impl Fn() -> Manager<R>,
    servers: &[Primary],
    fault: impl Fn() + Send + Sync + 'static,
) {
    let fault = Arc::new(fault);

    for _ in 0..3 {
        let (holder, rival) = (connect(), connect());
        let name = key("{a}");
        let locks = lock_of_each_kind(&holder, &name);
        let leases = join_all(locks.iter().map(acquire)).await;
        let values = stored_values(&leases, servers).await;

        let fault = Arc::clone(&fault);
        let fault = thread::spawn(move || fault());
        contend(&rival, &leases, || fault.is_finished()).await;
        fault.join().unwrap();

        if leases.iter().all(Lease::is_valid) {
            assert_keys_are_back(&leases, &values, servers);
            assert_rival_follows(leases, &lock_of_each_kind(&rival, &name)).await;
            return;
        }
    }
    panic!("leases were lost in each of three restarts");
}

fn lock_of_each_kind<R: Adapter>(manager: &Manager<R>, name: &str) -> [Lock<R>; 5] {
    let lock = |kind: &str| manager.lock(format!("{name}:{kind}"));
    [
        lock("plain"),
        lock("fenced").fencing(format!("{name}:fence")),
        lock("labelled").label("nightly report"),
        lock("without-renewal").auto_renew(Renewal::Off),
        manager.lock_all([format!("{name}:first"), format!("{name}:second")]),
    ]
}

async fn acquire<R: Adapter>(lock: &Lock<R>) -> Lease<R> {
    lock.acquire_within(HANG_LIMIT).await.unwrap()
}

/// Returns the value of each lease, once all servers have it.
async fn stored_values<R: Adapter>(leases: &[Lease<R>], servers: &[Primary]) -> Vec<String> {
    let mut values = Vec::new();
    for lease in leases {
        let has_key = |server: &Primary| server.get(lease.resource()).is_some();
        eventually::<R>("all have the key", HANG_LIMIT, || {
            servers.iter().all(has_key)
        })
        .await;
        values.push(servers[0].get(lease.resource()).unwrap());
    }
    values
}

/// Tries to get the resources of `leases` until the fault is over and leases are granted again.
async fn contend<R: Adapter>(rival: &Manager<R>, leases: &[Lease<R>], is_over: impl Fn() -> bool) {
    let try_all = async || {
        for lease in leases {
            for resource in lease.resources() {
                let second = rival.lock(Arc::clone(resource)).try_acquire().await;
                assert!(second.is_err() || !lease.is_valid(), "two hold {resource}");
            }
        }
    };

    while !is_over() {
        try_all().await;
        sleep::<R>(ms(20)).await;
    }

    // An acquire that succeeds may have been granted before the last restart, but not one after it.
    drop(acquire(&rival.lock(key("{a}:free"))).await);
    try_all().await;
}

fn assert_keys_are_back<R: Adapter>(leases: &[Lease<R>], values: &[String], servers: &[Primary]) {
    for (lease, value) in leases.iter().zip(values) {
        for resource in lease.resources() {
            let is_back = |server: &&Primary| {
                let ttl = ms(server.pttl(resource).try_into().unwrap_or(0));
                server.get(resource).as_ref() == Some(value) && ttl > lease.valid_for()
            };
            let with_key = servers.iter().filter(is_back).count();
            assert!(2 * with_key > servers.len(), "{with_key} have {resource}");
        }
    }
}

/// Checks that each resource is free after its lease, and that fencing tokens grow.
async fn assert_rival_follows<R: Adapter>(leases: Vec<Lease<R>>, locks: &[Lock<R>]) {
    for (lease, lock) in leases.into_iter().zip(locks) {
        let token = lease.fencing_token();
        drop(lease);

        let next = acquire(lock).await;
        assert!(token.is_none() || token < next.fencing_token());
    }
}

pub async fn leases_outlast_a_crash<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let crash = async |restarts: u32, pause: Duration| {
        let server = Server::start();
        let (url, servers) = (server.url(), [Primary::clone(&server)]);
        let fault = move || {
            for _ in 0..restarts {
                server.restart();
                thread::sleep(pause);
            }
        };
        assert_leases_are_kept(|| single::<R>(&url), &servers, fault).await;
    };

    // The second restart comes before the keys are back, within the guard, and after it.
    let cases = [(1, 0), (2, 0), (2, 1_000), (2, 3_000)];
    join_all(cases.map(|(restarts, pause)| crash(restarts, ms(pause)))).await;
}

pub async fn leases_outlast_a_server_that_is_reached_late<R: Adapter>() {
    crate::needs!(VisibleRestarts, Administration, RefusedConnections);
    if !may_own_servers() {
        return;
    }

    let behind_relay = async |fault: fn(&Server, &Relay)| {
        let server = Server::start();
        let relay = Relay::start(server.address());
        let (url, servers) = (relay.url(), [Primary::clone(&server)]);
        let fault = move || fault(&server, &relay);
        assert_leases_are_kept(|| single::<R>(&url), &servers, fault).await;
    };

    let cases = [reboot, wait_for_readiness];
    join_all(cases.map(behind_relay)).await;
}

/// The machine of the server closes no connection, and is silent until it is up again.
fn reboot(server: &Server, relay: &Relay) {
    relay.black_hole_new(true);
    relay.black_hole_existing();
    server.kill();
    thread::sleep(ms(4_000));

    server.restart();
    relay.black_hole_new(false);
}

/// A load balancer closes connections for far longer than the guard after the server's start.
fn wait_for_readiness(server: &Server, relay: &Relay) {
    relay.refuse(true);
    server.restart();
    thread::sleep(ms(8_000));

    relay.refuse(false);
}

pub async fn leases_outlast_a_long_load<R: Adapter>() {
    crate::needs!(VisibleRestarts, Administration, RefusedConnections);
    if !may_own_servers() {
        return;
    }

    // The server replies `LOADING` for at least 6 s, and its snapshot is older than the leases.
    let server = Server::builder()
        .of_the_system()
        .arg("--key-load-delay", "1000")
        .arg("--loading-process-events-interval-bytes", "1024")
        .start();
    let fill = "for i = 1, 6000 do redis.call('SET', 'other:' .. i, i) end";
    let mut connection = server.connection();
    cmd("EVAL").arg(fill).arg(0).exec(&mut connection).unwrap();
    cmd("SAVE").exec(&mut connection).unwrap();

    let (url, servers) = (server.url(), [Primary::clone(&server)]);
    assert_leases_are_kept(|| single::<R>(&url), &servers, move || server.restart()).await;
}

pub async fn leases_outlast_the_restart_of_all_nodes<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let nodes = [Server::start(), Server::start(), Server::start()];
    let urls = urls(&nodes);
    let servers = nodes.each_ref().map(|node| Primary::clone(node));

    let connect = || redlock::<R, _>(urls.clone(), config());
    let fault = move || nodes.iter().for_each(Server::restart);
    assert_leases_are_kept(connect, &servers, fault).await;
}

pub async fn leases_outlast_the_restart_of_a_primary<R: Adapter>() {
    crate::needs!(VisibleRestarts, Administration);
    if !may_own_servers() {
        return;
    }

    let behind_sentinels = async {
        let deployment = SentinelDeployment::builder().start();
        let (url, servers) = (deployment.url(), [Primary::clone(&deployment.servers()[0])]);
        let fault = move || deployment.servers()[0].restart();
        assert_leases_are_kept(|| single::<R>(&url), &servers, fault).await;
    };
    // After an outage, the rival's connection comes from a dial for which no request waits.
    let in_cluster = async |outage: Duration| {
        let cluster = Cluster::start();
        let shard = cluster.shard_of("{a}");
        let (url, servers) = (cluster.url(), [Primary::clone(&cluster.shards()[shard])]);
        let fault = move || {
            cluster.shards()[shard].kill();
            thread::sleep(outage);
            cluster.shards()[shard].restart();
        };
        assert_leases_are_kept(|| single::<R>(&url), &servers, fault).await;
    };

    join(behind_sentinels, in_cluster(ms(0))).await;
    in_cluster(ms(1_000)).await;
}

/// This is the user of the manual.
pub async fn leases_outlast_a_crash_without_the_info_permission<R: Adapter>() {
    crate::needs!(VisibleRestarts, Users);
    if !may_own_servers() {
        return;
    }

    let user = "user locker on >secret ~* -@all +set +eval +evalsha +get +del +pexpire +exists +incr +psetex +pttl";
    let server = Server::builder().config(user).start();
    let url = format!("redis://locker:secret@{}", server.address());

    let servers = [Primary::clone(&server)];
    assert_leases_are_kept(|| single::<R>(&url), &servers, move || server.restart()).await;
}

/// The holder cannot reach the server during the guard, so another client may have had the resource.
pub async fn lease_without_proof_is_lost_at_once<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let cut_off = async |rival_config: Config| {
        let server = Server::start();
        let relay = Relay::start(server.address());
        let holder = single::<R>(&relay.url());
        let lease = acquire(&holder.lock("job")).await;

        relay.black_hole_new(true);
        relay.black_hole_existing();
        server.restart();
        let rival = Manager::<R>::single(server.url(), rival_config).unwrap();
        drop(acquire(&rival.lock("job")).await);
        wait_until_idle(&rival).await;
        sleep::<R>(ms(3_000)).await;

        relay.black_hole_new(false);
        let (reason, took) = timed(lease.lost()).await;
        assert_eq!(reason, LossReason::Refused);
        assert!(took < WITHOUT_WAITING, "{took:?}");

        drop(lease);
        wait_until_idle(&holder).await;
        assert_eq!(server.keys(), [""; 0]);
    };

    // A client without the guard leaves no mark.
    let unguarded = config().to_builder().restart_guard(Duration::ZERO);
    join(cut_off(config()), cut_off(unguarded.build().unwrap())).await;
}

pub async fn lease_that_ends_during_a_restart_leaves_no_key<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let server = Server::start();
    let manager = single::<R>(&server.url());
    let mut leases = Vec::new();
    for number in 0..40 {
        leases.push(acquire(&manager.lock(format!("job:{number}"))).await);
    }
    sleep::<R>(ms(600)).await;

    // One lease ends every 75 ms: during the outage, around the restores, and during the guard.
    server.kill();
    for (number, lease) in leases.into_iter().enumerate() {
        if number == 10 {
            server.restart();
        }

        let call = manager.lock(format!("cancelled:{number}"));
        let end = async {
            if number % 2 == 0 {
                drop(lease);
            } else {
                let _ = lease.release().await;
            }
            call.acquire().await
        };
        let pause = sleep::<R>(ms(75));
        drop(select(Box::pin(pause), Box::pin(end)).await);
    }

    wait_until_idle(&manager).await;
    assert_eq!(server.keys(), [""; 0]);
}

pub async fn restart_is_logged_once_with_its_leases<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }

    let server = Server::start();
    let warnings = Warnings::record();
    let manager = single::<R>(&server.url());
    let locks = ["a", "b", "c"].map(|name| manager.lock(name));
    let leases = join_all(locks.iter().map(acquire)).await;

    server.restart();
    let restarts = || warnings.restarts_of(server.address());
    eventually::<R>("it is logged", HANG_LIMIT, || !restarts().is_empty()).await;
    drop(acquire(&manager.lock("d")).await);

    let kept = leases.iter().filter(|lease| lease.is_valid()).count();
    assert_eq!(restarts(), [kept as u64]);
}

pub async fn only_held_leases_cause_probes<R: Adapter>() {
    crate::needs!(VisibleRestarts, Info);
    if !may_own_servers() {
        return;
    }

    let server = Server::start();
    let relay = Relay::start(server.address());
    let manager = single::<R>(&relay.url());
    let round_trips_in_3_s = async || {
        let before = relay.round_trips();
        let ((), took) = timed(sleep::<R>(ms(3_000))).await;
        (relay.round_trips() - before, took)
    };

    let locks: Vec<_> = (0..50).map(|it| manager.lock(format!("{it}"))).collect();
    let leases = join_all(locks.iter().map(acquire)).await;
    sleep::<R>(ms(600)).await;
    let (probes, took) = round_trips_in_3_s().await;
    let at_most = usize::try_from(took.as_millis() / 500 + 1).unwrap();
    assert!((1..=at_most).contains(&probes), "{probes} in {took:?}");

    drop(leases);
    wait_until_idle(&manager).await;
    assert_eq!(round_trips_in_3_s().await.0, 0);
}
