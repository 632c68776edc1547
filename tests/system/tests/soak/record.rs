//! Records who works under each lock, and finds overlaps and locks that stay without a holder.
//!
//! Work counts from its first statement until its future is dropped. So the record depends neither
//! on the servers nor on what a lease says about itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redlock_tests::harness::Stopwatch;

use crate::fault::Fault;
use crate::tally::Tally;
use crate::waiting::RECOVERY_LIMIT;

pub(crate) const LOCKS: usize = 4;
pub(crate) const LONG_RUNNING_CLIENTS: usize = 3;

/// Who holds a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    /// The manager with this number, which lasts for the whole soak.
    LongRunning(usize),
    /// A manager that lasts for one call, like that of a cron job.
    Job,
}

/// The record of one deployment. Its last clone prints the tally, also if the test fails.
#[derive(Clone)]
pub(crate) struct Record(Arc<Mutex<State>>);

struct State {
    watch: Stopwatch,
    locks: [LockState; LOCKS],
    leases_by_client: [u64; LONG_RUNNING_CLIENTS],
    violations: Vec<String>,
    tally: Tally,
}

#[derive(Default)]
struct LockState {
    holders: Vec<Client>,
    /// The time at which its last work has ended.
    free_since: Duration,
    leases: u64,
}

impl Record {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            watch: Stopwatch::start(),
            locks: Default::default(),
            leases_by_client: Default::default(),
            violations: Vec::new(),
            tally: Tally::default(),
        })))
    }

    /// Counts all that follows for this fault.
    pub(crate) fn begin_fault(&self, fault: Fault) {
        let mut state = self.state();
        state.print(fault.name());
        state.tally.begin_fault(fault);
    }

    /// Records that a client works under a lock, until the result is dropped.
    pub(crate) fn begin_work(&self, lock: usize, client: Client) -> Work {
        let mut state = self.state();
        let now = state.watch.elapsed();

        state.check_free_time(lock);
        if let Some(&holder) = state.locks[lock].holders.first() {
            state.add_violation(format!(
                "overlap on lock {lock}: {client:?} beside {holder:?}"
            ));
        }

        state.locks[lock].holders.push(client);
        state.locks[lock].leases += 1;
        if let Client::LongRunning(number) = client {
            state.leases_by_client[number] += 1;
        }
        state.tally.add_lease(now);

        Work {
            record: self.clone(),
            lock,
            client,
        }
    }

    pub(crate) fn add_loss(&self, lock: usize, reason: String) {
        let mut state = self.state();
        state.print(&format!("    lock {lock} is lost {reason}"));
        state.tally.add_loss(reason);
    }

    pub(crate) fn add_failed_call(&self) {
        self.state().tally.add_failed_call();
    }

    pub(crate) fn add_violation(&self, violation: String) {
        self.state().add_violation(violation);
    }

    /// Returns how many leases each long-running client has acquired.
    pub(crate) fn leases_by_client(&self) -> [u64; LONG_RUNNING_CLIENTS] {
        self.state().leases_by_client
    }

    /// Panics if there was an overlap or a lasting error, or if a lock had no holder for too long.
    #[track_caller]
    pub(crate) fn check(&self) {
        let mut state = self.state();
        for lock in 0..LOCKS {
            state.check_free_time(lock);
        }

        assert!(state.violations.is_empty(), "{:#?}", state.violations);
    }

    /// Panics if a lock has never had a holder.
    #[track_caller]
    pub(crate) fn check_each_lock_was_held(&self) {
        let leases = self.state().locks.each_ref().map(|lock| lock.leases);
        assert!(!leases.contains(&0), "leases by lock: {leases:?}");
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // After a failed check, the clients still end their work.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn check_free_time(&mut self, lock: usize) {
        let is_free = self.locks[lock].holders.is_empty();
        let free_for = self.watch.elapsed() - self.locks[lock].free_since;

        if is_free && free_for > RECOVERY_LIMIT {
            self.add_violation(format!("lock {lock} had no holder for {free_for:.0?}"));
        }
    }

    fn add_violation(&mut self, violation: String) {
        self.print(&format!("    {violation}"));
        self.violations.push(violation);
    }

    fn print(&self, event: &str) {
        println!("{:7.1} s  {event}", self.watch.elapsed().as_secs_f64());
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.print("the end");
        println!("\n{}", self.tally);
    }
}

/// The work of a client under a lock.
pub(crate) struct Work {
    record: Record,
    lock: usize,
    client: Client,
}

impl Drop for Work {
    fn drop(&mut self) {
        let mut state = self.record.state();
        let now = state.watch.elapsed();

        let lock = &mut state.locks[self.lock];
        lock.holders.retain(|holder| *holder != self.client);
        lock.free_since = now;
    }
}

#[test]
#[should_panic(expected = "overlap on lock 1: Job beside LongRunning(0)")]
fn work_beside_a_holder_is_an_overlap() {
    let record = Record::new();
    let _first = record.begin_work(1, Client::LongRunning(0));
    drop(record.begin_work(1, Client::Job));

    record.check();
}
