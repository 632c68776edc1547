//! A replica that loads its copy, lags or is frozen delays calls, and fails none.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::{
    HANG_LIMIT, Monitor, SentinelDeployment, Stopwatch, Warnings, may_own_servers, wait_until,
};
use redlock_tokio::claims::{Added, Claim, Claims};
use redlock_tokio::{Lease, Lock, Manager, Renewal, Ticket};
use rustix::process::Signal;
use tokio::time::sleep;

use super::support::{
    Deployment, Kind, cluster, connected_manager, has_key, manager, program, promised, resource,
    runtime, seconds, timed,
};
use crate::support::{Files, Running, ms};

#[test]
#[ignore = "slow"]
fn replica_that_loads_for_40_s_holds_nothing_up() {
    in_each_deployment(Fault::Load(seconds(40)));
}

#[test]
#[ignore = "the timeout of the short form would cover this lag"]
fn long_only_replica_that_lags_by_700_ms_confirms_all_calls() {
    in_each_deployment(Fault::Lag(ms(700)));
}

#[test]
#[ignore = "slow"]
fn replica_that_lags_by_3_s_confirms_all_calls() {
    in_each_deployment(Fault::Lag(seconds(3)));
}

#[test]
#[ignore = "slow"]
fn replica_that_lags_by_20_s_is_ruled_out_and_fails_no_call() {
    in_each_deployment(Fault::Lag(seconds(20)));
}

#[test]
#[ignore = "slow"]
fn frozen_replica_is_ruled_out_and_fails_no_call() {
    in_each_deployment(Fault::Freeze);
}

#[test]
#[ignore = "slow"]
fn frozen_replica_of_two_pauses_a_shard_for_at_most_3_s() {
    if !may_own_servers() {
        return;
    }
    let cluster = cluster(2, "");
    let (url, [frozen, working]) = (cluster.url(), cluster.replicas()) else {
        panic!("two replicas");
    };

    runtime().block_on(async {
        let running = connected_manager(&url).await;
        frozen.freeze();

        // The cluster marks the replica as failed after 15 s. Each second call is that of a new process.
        let calls = (0..40).map(async |number| {
            sleep(number * ms(500)).await;
            let name = resource(&number.to_string());
            let caller = match number % 2 {
                0 => running.clone(),
                _ => manager(&url),
            };

            let (acquired, took) = timed(caller.lock(&*name).try_acquire()).await;
            let _lease = acquired.unwrap();
            assert!(has_key(working, &name), "{name} is not confirmed");
            took
        });

        let times = join_all(calls).await;
        println!("{times:.1?}");
        assert!(times.iter().all(|took| *took <= promised(seconds(3))));
    });
}

#[test]
#[ignore = "slow"]
fn replica_that_confirms_only_after_the_end_of_each_lease_is_ruled_out() {
    if !may_own_servers() {
        return;
    }
    let servers = Deployment::start(Kind::PlainUrl);

    runtime().block_on(async {
        let manager = connected_manager(&servers.url()).await;
        servers.primary().relay().delay_replication(seconds(4));

        let lock = manager.lock(resource("short")).ttl(seconds(3));
        let (lease, took) = timed(lock.acquire()).await;
        let _lease = lease.unwrap();
        assert!(took <= promised(RULED_OUT_AFTER + seconds(2)), "{took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn signal_ends_a_job_with_at_least_although_the_replica_is_frozen() {
    if !may_own_servers() {
        return;
    }
    let servers = Deployment::start(Kind::PlainUrl);
    let mut job = Job::with_options(&servers.url(), "--at-least 5m");
    servers.replica().freeze();

    let watch = Stopwatch::start();
    job.running.signal(Signal::TERM);
    job.running.finish();

    // The program has a longer timeout in the short form, for the release and for its shutdown.
    let (took, limit) = (watch.elapsed(), promised(promised(seconds(2))));
    assert!(took <= limit, "{took:?}");
    assert!(servers.primary().pttl(&resource("job")) > 60_000);
}

#[test]
#[ignore = "slow"]
fn calls_of_a_queue_wait_through_a_planned_failover() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();

    runtime().block_on(async {
        let queue = Claims::new(&manager(&deployment.url()), resource("queue")).unwrap();
        queue.add("first", "").await.unwrap();

        let is_over = Arc::new(AtomicBool::new(false));
        let (adding, must_stop) = (queue.clone(), Arc::clone(&is_over));
        let adds = tokio::spawn(async move {
            let mut added = 1;
            while !must_stop.load(Ordering::Relaxed) {
                adding.add(&added.to_string(), "").await.unwrap();
                added += 1;
                sleep(ms(10)).await;
            }
            added
        });

        deployment.promote();
        sleep(seconds(2)).await;
        is_over.store(true, Ordering::Relaxed);

        let added = adds.await.unwrap();
        assert_eq!(queue.counts().await.unwrap().ready, added);
    });
}

/// What happens to the only replica.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Load(Duration),
    Lag(Duration),
    Freeze,
}

impl Fault {
    fn begin(self, servers: &Deployment) {
        let (primary, replica) = (servers.primary(), servers.replica());
        match self {
            Self::Load(duration) => {
                replica.resynchronize_slowly(primary, &resource("data"), duration);
            }
            Self::Lag(lag) => primary.relay().delay_replication(lag),
            Self::Freeze => replica.freeze(),
        }
    }

    /// Returns whether the replica is fast enough to confirm each write.
    fn is_awaited(self) -> bool {
        matches!(self, Self::Lag(lag) if lag < RULED_OUT_AFTER)
    }

    /// Returns whether calls pause, and then go on without the replica.
    fn causes_one_pause(self) -> bool {
        match self {
            Self::Load(_) => false,
            Self::Lag(lag) => lag >= RULED_OUT_AFTER,
            Self::Freeze => true,
        }
    }
}

const RULED_OUT_AFTER: Duration = seconds(7);

/// The ttl of the leases and tickets whose expiry is checked.
const TTL: Duration = seconds(120);

fn in_each_deployment(fault: Fault) {
    if !may_own_servers() {
        return;
    }

    thread::scope(|scope| {
        for kind in [Kind::PlainUrl, Kind::Sentinel, Kind::Cluster] {
            let named = thread::Builder::new().name(format!("{kind:?}, {fault:?}"));
            let play = move || runtime().block_on(play(&Deployment::start(kind), fault));
            named.spawn_scoped(scope, play).unwrap();

            // Each fault begins with a burst of processes. Three at once would overload a small machine.
            thread::sleep(seconds(2));
        }
    });
}

/// Makes all kinds of calls as the fault begins, and goes on for longer than the default ttl.
async fn play(servers: &Deployment, fault: Fault) {
    let scene = Scene {
        servers,
        fault,
        manager: connected_manager(&servers.url()).await,
    };
    let held = scene.manager.lock(resource("held"));
    let held = held.acquire().await.unwrap();
    let job = Job::start(&servers.url());

    let extended = scene.lock("extended").acquire().await.unwrap();
    let given = scene.lock("given").acquire().await.unwrap();
    let taken = scene.lock("taken").acquire().await.unwrap();
    let ticket = taken.hand_over(TTL).await.unwrap();
    let (queue, claim) = scene.queue_with_a_claim().await;

    let warnings = Warnings::record();
    fault.begin(servers);
    // The primary would need seconds to print the writes that cause a resynchronization.
    let monitor = Monitor::start(servers.primary());
    let programs = Programs::start(&servers.url());

    let new_manager = manager(&servers.url());
    let _leases = tokio::join!(
        scene.try_acquire(&scene.manager, "running"),
        scene.try_acquire(&new_manager, "new"),
        scene.extend(&extended),
        scene.hand_over(given),
        scene.take_over(&ticket),
        scene.write_to_queue(&queue, claim),
        scene.probe(),
        scene.exceed_own_limit(),
        scene.call_each_second(),
    );

    let commands = monitor.finish();
    assert_each_write_is_sent_once(&commands);
    programs.finish(&scene);

    held.check().unwrap();
    held.release().await.unwrap();
    job.finish();

    if fault.causes_one_pause() {
        let naming = warnings.containing(&servers.replica().public_address());
        assert!(!naming.is_empty(), "{:#?}", warnings.containing("replica"));
    }
}

/// A running service whose replica has a fault.
struct Scene<'a> {
    servers: &'a Deployment,
    fault: Fault,
    manager: Manager,
}

impl Scene<'_> {
    fn lock(&self, name: &str) -> Lock {
        unrenewed(&self.manager, name)
    }

    /// Returns a queue with a ready item, and the claim of another item.
    async fn queue_with_a_claim(&self) -> (Claims, Claim) {
        let queue = Claims::new(&self.manager, resource("queue")).unwrap();
        queue.add("completed", "").await.unwrap();
        let claim = queue.try_claim().await.unwrap().unwrap();
        queue.add("claimed", "").await.unwrap();
        (queue, claim)
    }

    async fn try_acquire(&self, manager: &Manager, name: &str) -> Lease {
        let (acquired, took) = timed(unrenewed(manager, name).try_acquire()).await;
        let lease = acquired.unwrap();

        self.assert_is_confirmed(name);
        self.assert_has_no_needless_wait(name, took);
        self.assert_gets_whole_ttl(name, TTL).await;
        lease
    }

    async fn extend(&self, lease: &Lease) {
        lease.extend(2 * TTL).await.unwrap();
        self.assert_gets_whole_ttl("extended", 2 * TTL).await;
    }

    async fn hand_over(&self, lease: Lease) {
        let ticket = lease.hand_over(TTL).await.unwrap();
        self.assert_gets_whole_ttl("given", TTL).await;
        drop(ticket);
    }

    async fn take_over(&self, ticket: &Ticket) -> Lease {
        let lease = self.lock("taken").take_over(ticket).await.unwrap();

        let stored = self.servers.primary().get(&resource("taken"));
        assert_eq!(stored.as_deref(), Some(lease.token().to_hex().as_str()));
        self.assert_gets_whole_ttl("taken", TTL).await;
        lease
    }

    async fn write_to_queue(&self, queue: &Claims, claim: Claim) {
        let other_queue = queue.with_name(&resource("other-queue")).unwrap();
        let (added, claimed, completed) = tokio::join!(
            other_queue.add("added-item", ""),
            queue.try_claim(),
            claim.complete()
        );
        assert_eq!(added.unwrap(), Added::New);
        completed.unwrap();

        let claimed = claimed.unwrap().expect("an item is ready");
        assert_eq!((claimed.id(), claimed.attempt()), ("claimed", 1));
        claimed.complete().await.unwrap();
        assert_eq!(queue.counts().await.unwrap().completed, 2);
    }

    async fn probe(&self) {
        let health = self.manager.probe(resource("health")).await.unwrap();
        assert!(health.is_usable(), "{health}");
    }

    /// Checks that the caller's limit ends a wait, with an error that names the replica.
    async fn exceed_own_limit(&self) {
        if !self.fault.causes_one_pause() {
            return;
        }

        let lock = self.lock("limited");
        let error = lock.acquire_within(seconds(2)).await.unwrap_err();
        let replica = self.servers.replica().public_address();
        assert!(error.is_transient(), "{error}");
        assert!(error.to_string().contains(&replica), "{error}");
    }

    async fn call_each_second(&self) {
        let calls = (0..35).map(async |second| {
            sleep(seconds(second)).await;
            let name = format!("second-{second}");
            let lock = self.manager.lock(resource(&name));

            let (acquired, took) = timed(lock.try_acquire()).await;
            let lease = acquired.unwrap_or_else(|error| panic!("{name}: {error}"));
            self.assert_is_confirmed(&name);
            self.assert_has_no_needless_wait(&name, took);

            lease.release().await.unwrap();
            took
        });
        let times = join_all(calls).await;
        println!("{}: {times:.1?}", thread::current().name().unwrap());

        if self.fault.causes_one_pause() {
            // Sentinels rule out a replica 4 s after it has frozen, at the earliest.
            assert!(times[0] > seconds(2), "the first call has not waited");
            assert!(times[34] < promised(seconds(1)), "the pause has not ended");
        }
    }

    fn assert_is_confirmed(&self, name: &str) {
        if self.fault.is_awaited() {
            let is_there = has_key(self.servers.replica(), &resource(name));
            assert!(is_there, "the replica lacks {name}");
        }
    }

    fn assert_has_no_needless_wait(&self, name: &str, took: Duration) {
        let limit = match (self.fault, self.servers) {
            (Fault::Load(_), _) => ms(1_500),
            // A write may find a `WAIT` under way, which does not cover it.
            (Fault::Lag(lag), _) if self.fault.is_awaited() => 2 * lag + seconds(1),
            // The cluster marks a silent member as failed after 15 to 22.5 s.
            (Fault::Freeze, Deployment::Cluster(_)) => seconds(24),
            (Fault::Lag(_) | Fault::Freeze, _) => RULED_OUT_AFTER + seconds(3),
        };
        assert!(took <= promised(limit), "{name} took {took:?}");
    }

    /// Checks that a key lasts for `ttl` from now, although its call has waited for the replica.
    async fn assert_gets_whole_ttl(&self, name: &str, ttl: Duration) {
        let since_return = Stopwatch::start();
        loop {
            let left = self.servers.primary().pttl(&resource(name));
            let left = ms(left.try_into().expect("the key has an expiry"));
            let lasts = since_return.elapsed() + left;
            // A wait within the operation timeout is not made up for.
            if lasts + promised(seconds(1)) >= ttl {
                return;
            }

            let is_final = since_return.elapsed() > seconds(10);
            assert!(!is_final, "{name} lasts {lasts:?} of {ttl:?}");
            sleep(ms(200)).await;
        }
    }
}

/// Returns a lock without renewals, which would hide a ttl that is too short.
fn unrenewed(manager: &Manager, name: &str) -> Lock {
    let lock = manager.lock(resource(name));
    lock.ttl(TTL).auto_renew(Renewal::Off)
}

fn assert_each_write_is_sent_once(commands: &[Vec<String>]) {
    let on_key = |name: &str| -> Vec<_> {
        let key = resource(name);
        let all = commands.iter();
        all.filter(|words| words.get(1) == Some(&key)).collect()
    };

    let of_library = ["running", "new", "second-0", "second-1"];
    for name in of_library.into_iter().chain(PROGRAMS.map(|(name, _)| name)) {
        let on_key = on_key(name);
        let acquires = on_key.iter().filter(|words| is_acquire(words));
        assert_eq!(acquires.count(), 1, "{on_key:?}");
    }

    let taken = on_key("taken");
    let take_overs = taken.iter().filter(|words| stores_new_token(words));
    assert_eq!(take_overs.count(), 1, "{taken:?}");

    // A second extension makes up for the wait of the first. That of a hand-over allows for another
    // wait, and a third takes the allowance back if there is none.
    for (name, most) in [("extended", 2), ("given", 3)] {
        let on_key = on_key(name);
        let names = on_key.iter().map(|words| &*words[0]);
        let extensions = names.filter(|name| matches!(*name, "PEXPIRE" | "SET"));
        assert!((1..=most).contains(&extensions.count()), "{on_key:?}");
    }

    let is_add = |words: &&Vec<String>| {
        words[0].starts_with("EVAL") && words.iter().any(|word| word.contains("added-item"))
    };
    assert_eq!(commands.iter().filter(is_add).count(), 1);
}

fn is_acquire(words: &[String]) -> bool {
    words[0] == "PSETEX" || words.iter().any(|word| word == "NX")
}

fn stores_new_token(words: &[String]) -> bool {
    // Servers with `SET IFEQ` extend a lease by storing the same token again.
    let keeps_token = words
        .windows(2)
        .any(|pair| pair[0] == "IFEQ" && pair[1] == words[2]);
    matches!(&*words[0], "SET" | "PSETEX") && !keeps_token
}

/// The resource of each program that starts during the fault, and its command line.
const PROGRAMS: [(&str, &str); 5] = [
    ("run", "run --resource {} -- true"),
    ("no-wait", "run --resource {} --wait 0 -- true"),
    ("wait", "run --resource {} --wait 5s -- true"),
    ("at-least", "run --resource {} --at-least 5s -- true"),
    ("acquire", "acquire --resource {} --ttl 10m"),
];

/// The running [`PROGRAMS`].
struct Programs([Running; 5]);

impl Programs {
    fn start(url: &str) -> Self {
        Self(PROGRAMS.map(|(name, line)| {
            Running::start(&mut program(url, &line.replace("{}", &resource(name))))
        }))
    }

    fn finish(self, scene: &Scene<'_>) {
        for (mut running, (name, _)) in self.0.into_iter().zip(PROGRAMS) {
            let finished = running.finish();
            assert_eq!(finished.code, 0, "{name}: {finished:?}");

            if scene.fault.causes_one_pause() {
                finished.assert(0, &scene.servers.replica().public_address());
            }
        }
        assert!(has_key(scene.servers.primary(), &resource("acquire")));
    }
}

/// A `redlock run` that begins before the fault, and works until it is told to end.
struct Job {
    running: Running,
    files: Files,
}

impl Job {
    fn start(url: &str) -> Self {
        Self::with_options(url, "")
    }

    fn with_options(url: &str, options: &str) -> Self {
        let files = Files::new();
        let line = format!("run --resource {} {options} --", resource("job"));
        let mut command = program(url, &line);
        let script = "touch begun; until [ -e end ]; do sleep 1; done";
        let running = Running::start(command.args(["sh", "-c", script]).current_dir(&files));

        wait_until("the job works", HANG_LIMIT, || files.exists("begun"));
        Self { running, files }
    }

    fn finish(mut self) {
        std::fs::write(self.files.path("end"), "").unwrap();
        self.running.finish().succeeded();
    }
}
