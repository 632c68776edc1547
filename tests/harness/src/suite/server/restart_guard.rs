//! Servers that lose their keys in a restart, with a restart guard and without.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use futures_util::future::join;
use redlock_driver::{CauseKind, Config, Error, Fault, Lease, Manager, Outcome};

use crate::harness::{HANG_LIMIT, Relay, Server, Stopwatch, may_own_servers};
use crate::suite::support::{Adapter, is_silence, key, long_timeouts, ms, redlock, sleep, urls};

/// The guard is 10 % longer than the ttl.
fn config(ttl: Duration, guarded: bool) -> Config {
    let builder = long_timeouts().ttl(ttl).retry_delay(ms(30));
    let builder = if guarded {
        builder.restart_guard(ttl + ttl / 10)
    } else {
        builder.restart_guard(Duration::ZERO)
    };
    builder.build().unwrap()
}

/// Client A has a lease from servers 1 and 2. Server 2 restarts without its keys, and server 3 becomes reachable. Then
/// client B gets the lease from servers 2 and 3, unless a restart guard prevents it.
pub async fn restart_guard_prevents_a_second_holder<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }
    join(lose_keys_in_time::<R>(false), lose_keys_in_time::<R>(true)).await;
}

/// The first lease must last until client B has reconnected. A slow machine gets a longer ttl.
async fn lose_keys_in_time<R: Adapter>(guarded: bool) {
    for seconds in [3, 10, 30] {
        if lose_keys::<R>(guarded, ms(1_000 * seconds)).await {
            return;
        }
    }
    panic!("the machine is too slow for this test: the servers were not found again within 30 s");
}

/// `false` if the machine was too slow: a server had already left quarantine, or the first lease had expired.
async fn lose_keys<R: Adapter>(guarded: bool, ttl: Duration) -> bool {
    let since_start = Stopwatch::start();
    let servers = [Server::start(), Server::start(), Server::start()];
    let relay = Relay::start(servers[2].address());
    let nodes = || [servers[0].url(), servers[1].url(), relay.url()];
    let config = config(ttl, guarded);
    let (a, b) = (
        redlock::<R, _>(nodes(), config.clone()),
        redlock::<R, _>(nodes(), config),
    );
    let key = key("forgotten");

    if guarded {
        let guard = ttl + ttl / 10;

        // New servers are in quarantine, because they may have lost keys.
        let young = a.lock(key.clone()).try_acquire().await;
        let all_are_quarantined = young.as_ref().is_err_and(|error| quarantined(error) == 3);
        if !all_are_quarantined {
            // On a slow machine, the first server leaves quarantine while the others start.
            assert!(since_start.elapsed() >= guard, "{young:?}");
            return false;
        }

        // Client B must know the servers before their restart too.
        if b.lock(key.clone()).try_acquire().await.is_ok() {
            return false;
        }
        // After the guard's time all three servers vote for both clients.
        sleep::<R>(guard + ms(50)).await;
    }
    relay.refuse(true);
    relay.reset_all();
    let first = a.lock(key.clone()).try_acquire().await.unwrap();
    servers[1].restart();
    relay.refuse(false);
    // B's connections to servers 2 and 3 were reset, so it has to reconnect.
    let second = loop {
        let second = b.lock(key.clone()).try_acquire().await;
        let found = match &second {
            Ok(_) => true,
            Err(Error::NotAcquired(failure)) => !failure.quorum.nodes.iter().any(|node| {
                matches!(&node.outcome, Outcome::Fault(fault) if fault.cause().kind() != CauseKind::Quarantined)
            }),
            Err(other) => panic!("{other}"),
        };
        if found {
            break second;
        }
        if !first.is_valid() {
            return false;
        }
        sleep::<R>(ms(20)).await;
    };
    if !first.is_valid() {
        return false;
    }
    assert_eq!(
        second.is_ok(),
        !guarded,
        "guarded: {guarded}, second lease: {second:?}"
    );
    let Err(refused) = second else { return true };
    assert_eq!(quarantined(&refused), 1, "{refused}");
    let text = refused.to_string();
    assert!(
        text.contains(servers[1].address())
            && text.contains("restart guard: restarted ")
            && text.contains(" s ago, no votes for "),
        "{text}"
    );

    let later = b
        .lock(key.clone())
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    assert!(!first.is_valid());
    drop(later);
    // Server 2 votes again, and its vote is needed without server 1.
    servers[0].kill();
    drop(b.lock(key).acquire_within(HANG_LIMIT).await.unwrap());
    true
}

/// The number of nodes that did not vote because of their quarantine.
fn quarantined(error: &Error) -> usize {
    let Error::NotAcquired(failure) = error else {
        panic!("{error}")
    };
    let kept = |outcome: &Outcome| matches!(outcome, Outcome::Fault(Fault::NotExecuted(cause)) if cause.kind() == CauseKind::Quarantined);
    failure
        .quorum
        .nodes
        .iter()
        .filter(|node| kept(&node.outcome))
        .count()
}

/// Without the right to `INFO`, the age of a server is not known, so it must not vote. The error says which right to
/// grant.
pub async fn server_without_the_info_right_does_not_vote<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }
    join(
        acquire_with_info_right::<R>("resp2"),
        acquire_with_info_right::<R>("resp3"),
    )
    .await;
}

async fn acquire_with_info_right<R: Adapter>(protocol: &str) {
    let server = Server::start();
    let acl = |words: &[&str]| {
        redis::cmd("ACL")
            .arg("SETUSER")
            .arg(words)
            .exec(&mut server.connection())
            .unwrap();
    };
    acl(&[
        "locker", "on", ">secret", "~*", "-@all", "+set", "+evalsha", "+eval", "+get", "+del",
        "+pexpire",
    ]);
    let url = format!(
        "redis://locker:secret@{}/?protocol={protocol}",
        server.address()
    );
    let manager: Manager<R> = Manager::single(url, config(ms(500), true)).unwrap();
    let lock = manager.lock(key("unasked"));
    let refused = loop {
        let refused = lock.try_acquire().await.unwrap_err();
        // On a busy machine the deadline may pass before the manager has connected.
        if !is_silence(&refused.to_string()) {
            break refused;
        }
    };
    assert_eq!(quarantined(&refused), 1, "{refused}");
    assert!(
        refused
            .to_string()
            .contains("give the user the permission +info"),
        "{refused}"
    );
    acl(&["locker", "+info"]);
    drop(lock.acquire_within(HANG_LIMIT).await.unwrap());
}

/// Several clients acquire a lease on three servers without persistence, while two of them restart shortly after each
/// other, again and again. Takes 5 s, or 60 s with `REDLOCK_LONG`. Without a guard, two clients soon hold the lease at
/// once.
pub async fn one_holder_at_a_time_while_servers_forget<R: Adapter>() {
    crate::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }
    let (guarded, unguarded) = join(contend::<R>(true), contend::<R>(false)).await;
    println!("with a guard {guarded:?}, without {unguarded:?}");
    assert_eq!(
        guarded.violations, 0,
        "two holders behind a restart guard: {guarded:?}"
    );
    assert!(
        guarded.granted > ENOUGH && guarded.restarts >= RESTARTS,
        "{guarded:?}"
    );
    assert!(
        unguarded.violations > 0,
        "without a guard there must be two holders: {unguarded:?}"
    );
}

#[derive(Debug)]
struct Counts {
    granted: u64,
    violations: u64,
    restarts: usize,
}

const CONTENDERS: u64 = 6;

/// More leases than this show that the servers still vote.
const ENOUGH: u64 = 5;

/// At least two restarts of each server.
const RESTARTS: usize = 6;

async fn contend<R: Adapter>(guarded: bool) -> Counts {
    let servers = [Server::start(), Server::start(), Server::start()];
    // A short timeout, so that clients do not wait for servers that were just killed.
    let config = config(ms(1_000), guarded)
        .to_builder()
        .operation_timeout(ms(200))
        .build()
        .unwrap();
    let managers: Vec<Manager<R>> = (0..CONTENDERS)
        .map(|_| redlock(urls(&servers), config.clone()))
        .collect();
    let span = if std::env::var_os("REDLOCK_LONG").is_some() {
        ms(60_000)
    } else {
        ms(5_000)
    };
    let stop = Arc::new(AtomicBool::new(false));
    let restarts = Arc::new(AtomicUsize::new(0));
    let fault_injector = {
        let (stop, restarts) = (Arc::clone(&stop), Arc::clone(&restarts));
        thread::spawn(move || inject_faults(&servers, &stop, &restarts))
    };
    let held: HeldLeases<R> = HeldLeases::default();
    let watch = Stopwatch::start();
    // A slow machine gets more time. Without a guard, the run ends when two clients hold the lease.
    let continues = || {
        let (granted, violations) = (
            held.granted.load(Ordering::Relaxed),
            held.violations.load(Ordering::Relaxed),
        );
        let often = restarts.load(Ordering::Relaxed) >= RESTARTS;
        let shown = if guarded {
            watch.elapsed() > span && granted > ENOUGH && often
        } else {
            violations > 0
        };
        !shown && watch.elapsed() < 5 * HANG_LIMIT
    };
    let contenders = managers.iter().zip(1..).map(|(manager, number)| {
        let (held, continues) = (&held, &continues);
        async move {
            let lock = manager.lock("forgetful");
            while continues() {
                let Ok(lease) = lock.acquire_within(ms(1_000)).await else {
                    continue;
                };
                let lease = held.enter(lease);
                // Holds the lease for most of its ttl, so that servers restart meanwhile.
                for _ in 0..30 + 10 * number {
                    sleep::<R>(ms(10)).await;
                    held.check(&lease);
                }
            }
        }
    });
    futures_util::future::join_all(contenders).await;
    stop.store(true, Ordering::Relaxed);
    fault_injector.join().unwrap();
    let restarts = restarts.load(Ordering::Relaxed);
    Counts {
        granted: held.granted.into_inner(),
        violations: held.violations.into_inner(),
        restarts,
    }
}

/// Restarts two servers within a ttl, then pauses until they vote again.
fn inject_faults(servers: &[Server; 3], stop: &AtomicBool, restarts: &AtomicUsize) {
    while !stop.load(Ordering::Relaxed) {
        for _ in 0..2 {
            servers[restarts.load(Ordering::Relaxed) % 3].restart();
            restarts.fetch_add(1, Ordering::Relaxed);
            thread::sleep(ms(50));
        }
        thread::sleep(ms(2_000));
    }
}

/// The leases that are held, and how often two were valid at the same moment.
struct HeldLeases<R: Adapter> {
    leases: Mutex<Vec<Weak<Lease<R>>>>,
    granted: AtomicU64,
    violations: AtomicU64,
}

impl<R: Adapter> Default for HeldLeases<R> {
    fn default() -> Self {
        Self {
            leases: Mutex::default(),
            granted: AtomicU64::new(0),
            violations: AtomicU64::new(0),
        }
    }
}

impl<R: Adapter> HeldLeases<R> {
    fn enter(&self, lease: Lease<R>) -> Arc<Lease<R>> {
        self.granted.fetch_add(1, Ordering::Relaxed);
        let lease = Arc::new(lease);
        let mut leases = self.leases.lock().unwrap();
        leases.retain(|other| other.strong_count() > 0);
        leases.push(Arc::downgrade(&lease));
        drop(leases);
        self.check(&lease);
        lease
    }

    /// `lease` is checked last: if it is still valid, it was valid together with the other one.
    fn check(&self, lease: &Arc<Lease<R>>) {
        let others: Vec<Arc<Lease<R>>> = self
            .leases
            .lock()
            .unwrap()
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        let other = others
            .iter()
            .any(|other| !Arc::ptr_eq(other, lease) && other.is_valid());
        if other && lease.is_valid() {
            self.violations.fetch_add(1, Ordering::Relaxed);
        }
    }
}
