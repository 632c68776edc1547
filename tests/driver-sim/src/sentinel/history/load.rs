//! Runs a leader, its standby and jobs, and checks that their leases are safe, granted and kept.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use redlock_driver::{Error, Lease, Manager, Renewal};
use tokio::task::JoinHandle;

use super::operator::{MAIN_CLIENT, OTHER_CLIENT, Operator};
use crate::choices::{Millis, duration, millis};
use crate::exemptions::Exemption;
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager_at};

/// The ttl of the leader.
pub(super) const TTL: Millis = 15_000;

/// Not a multiple of any interval of the sentinels, so jobs meet all their phases.
const JOB_INTERVAL: Millis = 5_730;

/// The `retry_delay`s. They are long, because the queries of each attempt take processor time.
const JOB_DELAY: Millis = 2_000;
const STANDBY_DELAY: Millis = 5_000;

const JOB_TIME: Millis = 1_500;
const CHECK_INTERVAL: Millis = 250;
const LEADER: &str = "leader";

/// Which manager a job uses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Process {
    /// That of the leader, which has seen all changes.
    Running,
    /// One of its own, as with `redlock run`.
    New,
}

#[derive(Clone)]
pub(super) struct Load {
    world: World,
    url: Arc<str>,
    manager: Manager<Simulated>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    leader: Option<Lease<Simulated>>,
    has_standby_taken_over: bool,
    /// Jobs that begin before this time may fail. If it is set, the leader may lose its lease.
    outage_until: Option<Millis>,
    jobs: Vec<JoinHandle<()>>,
    resources: usize,
    longest_wait: Millis,
}

impl Load {
    /// Starts the clients, and lets them meet the deployment.
    pub(super) async fn start(operator: &Operator, url: String) -> Self {
        let world = &operator.world;
        let load = Self {
            world: world.clone(),
            manager: manager_at(world, MAIN_CLIENT, &url),
            url: url.into(),
            shared: Arc::default(),
        };

        let lock = load
            .manager
            .lock(LEADER)
            .ttl(duration(TTL))
            .auto_renew(Renewal::ThirdOfTtl);
        let lease = lock.acquire().await.unwrap();
        load.shared.lock().unwrap().leader = Some(lease);

        world.spawn(load.clone().watch_leader());
        world.spawn(load.clone().stand_by());
        world.spawn(load.clone().start_jobs(JOB_INTERVAL, usize::MAX));
        pause(3_000).await;
        load
    }

    /// Starts more jobs for a second, in which a failover can lose their writes.
    pub(super) fn burst(&self) {
        self.world.spawn(self.clone().start_jobs(310, 4));
    }

    /// Stops the regular jobs, and lets the leader lose its lease. The checks of safety go on.
    pub(super) fn begin_outage(&self) {
        self.shared.lock().unwrap().outage_until = Some(Millis::MAX);
    }

    /// Demands that the jobs succeed that begin from now on.
    pub(super) fn end_outage(&self) {
        self.shared.lock().unwrap().outage_until = Some(self.world.now());
    }

    pub(super) fn is_leading(&self) -> bool {
        self.shared
            .lock()
            .unwrap()
            .leader
            .as_ref()
            .is_some_and(Lease::is_valid)
    }

    fn has_standby_taken_over(&self) -> bool {
        self.shared.lock().unwrap().has_standby_taken_over
    }

    /// Returns the longest time that a job outside of an outage has waited for its lease.
    pub(super) fn longest_wait(&self) -> Millis {
        self.shared.lock().unwrap().longest_wait
    }

    /// Waits for the jobs that have begun.
    pub(super) async fn join_jobs(&self) {
        let jobs = std::mem::take(&mut self.shared.lock().unwrap().jobs);
        join_all(jobs).await;
    }

    /// Runs a last job of each kind, ends the leader, and checks that the standby takes over.
    pub(super) async fn finish(&self) {
        self.start_job(Process::Running);
        self.start_job(Process::New);
        self.join_jobs().await;

        let leader = self.shared.lock().unwrap().leader.take();
        drop(leader);
        self.expect_takeover().await;
    }

    /// Checks that the standby has the lease by its next attempt.
    pub(super) async fn expect_takeover(&self) {
        let deadline = self.world.now() + 2 * STANDBY_DELAY;
        while !self.has_standby_taken_over() && self.world.now() < deadline {
            pause(CHECK_INTERVAL).await;
        }

        let has_taken_over = self.has_standby_taken_over();
        self.world.state().require(
            "takeover",
            has_taken_over,
            format_args!("the standby still waits"),
        );
    }

    /// Acquires a resource that no other job uses, and works on it.
    pub(super) async fn run_job(&self, process: Process) -> Result<(), Error> {
        let manager = match process {
            Process::Running => self.manager.clone(),
            Process::New => manager_at(&self.world, MAIN_CLIENT, &self.url),
        };
        let resource = self.next_resource();

        let begun = self.world.now();
        let lock = manager
            .lock(&*resource)
            .configure(|it| it.retry_delay(duration(JOB_DELAY)));
        let result = if self.is_in_outage(begun) && self.world.state().withholds(Exemption::Outage)
        {
            // `acquire` would retry for 30 s, which is expensive to simulate.
            lock.try_acquire().await
        } else {
            let result = lock.acquire().await;
            let longest = &mut self.shared.lock().unwrap().longest_wait;
            *longest = (self.world.now() - begun).max(*longest);
            result
        };

        if let Ok(lease) = &result {
            self.check_backing(&resource, lease);
            pause(JOB_TIME).await;
            self.check_backing(&resource, lease);
        }

        let result = result.map(drop);
        if let Process::New = process {
            self.world.spawn(async move { manager.close().await });
        }
        result
    }

    async fn start_jobs(self, interval: Millis, count: usize) {
        for process in [Process::Running, Process::New]
            .into_iter()
            .cycle()
            .take(count)
        {
            // A job that fails repeats its release until the outage ends, which is expensive.
            if !self.is_in_outage(self.world.now()) {
                self.start_job(process);
            }
            pause(interval).await;
        }
    }

    fn start_job(&self, process: Process) {
        let load = self.clone();
        let job = self.world.spawn(async move {
            let begun = load.world.now();
            let result = load.run_job(process).await;
            if result.is_ok() {
                load.world.count("a job has run");
            }

            let outage = (Exemption::Outage, load.is_in_outage(begun));
            let message = format_args!("{process:?} process, from {begun} ms: {result:?}");
            load.world
                .state()
                .require_unless("job", result.is_ok(), &[outage], message);
        });

        self.shared.lock().unwrap().jobs.push(job);
    }

    async fn watch_leader(self) {
        let mut valid_at = self.world.now();
        loop {
            pause(CHECK_INTERVAL).await;
            let shared = self.shared.lock().unwrap();
            let Some(lease) = &shared.leader else { return };

            self.check_backing(LEADER, lease);
            let is_valid = lease.is_valid();
            if is_valid {
                valid_at = self.world.now();
            }

            // A lease that was not renewed during an outage can still expire after it.
            let is_by_outage = |until: Millis| valid_at < until.saturating_add(TTL);
            let outage = (
                Exemption::Outage,
                shared.outage_until.is_some_and(is_by_outage),
            );
            self.world.state().require_unless(
                "lost",
                is_valid,
                &[outage],
                format_args!("the leader has lost its lease"),
            );
        }
    }

    async fn stand_by(self) {
        let manager = manager_at(&self.world, OTHER_CLIENT, &self.url);
        let lock = manager
            .lock(LEADER)
            .configure(|it| it.retry_delay(duration(STANDBY_DELAY)));
        let lease = lock.acquire_within(duration(3_600_000)).await.unwrap();

        let is_alone = !self.is_leading();
        self.world.state().require(
            "exclusion",
            is_alone,
            format_args!("the leader and its standby both hold"),
        );
        self.check_backing(LEADER, &lease);
        self.shared.lock().unwrap().has_standby_taken_over = true;
    }

    /// Checks that the server that was promoted last keeps a lease for as long as it is valid.
    fn check_backing(&self, resource: &str, lease: &Lease<Simulated>) {
        let valid_for = millis(lease.valid_for());
        if valid_for == 0 {
            return;
        }

        let token = lease.token();
        let mut state = self.world.state();
        let valid_until = state.now + valid_for;
        let is_backed = state
            .lock_at_primary(resource)
            .is_some_and(|(stored, until)| stored == token && valid_until <= until);
        state.require(
            "backing",
            is_backed,
            format_args!("the primary does not keep {resource} until {valid_until} ms"),
        );
    }

    fn is_in_outage(&self, at: Millis) -> bool {
        self.shared
            .lock()
            .unwrap()
            .outage_until
            .is_some_and(|until| at < until)
    }

    fn next_resource(&self) -> String {
        let mut shared = self.shared.lock().unwrap();
        shared.resources += 1;
        format!("job{}", shared.resources)
    }
}
