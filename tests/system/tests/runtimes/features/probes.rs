//! One use of each feature. A probe panics if the feature misbehaves, and returns the error if it is refused.

use std::assert_matches;
use std::thread;
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Server, wait_until};
use redlock_tests::manual::column;

use super::api::claims::{self, Claims};
use super::api::topology::{Severity, Trial};
use super::api::{Config, ConfigBuilder, ConfigError, Error, Lock, Locks, LossReason, Manager};
use super::{wait, work};
use crate::features::page;

const MOMENT: Duration = Duration::from_millis(2);
const HOUR: Duration = Duration::from_secs(3_600);

type NewManager<'a> = &'a dyn Fn(Config) -> Result<Manager, ConfigError>;

/// Compares a column with what managers on these servers do.
pub(crate) fn check(name: &str, servers: &[Server], new_manager: NewManager<'_>) {
    for (feature, documented) in column(&page(), name) {
        eprintln!("trying: {feature}");
        let probe = |prefix: &str| {
            let [a, b, counter] =
                ["a", "b", "counter"].map(|key| format!("{prefix}{feature}:{key}"));
            Probe {
                servers,
                new_manager,
                a: &a,
                b: &b,
                counter: &counter,
            }
            .run(&feature)
        };
        let found = match probe("") {
            Err(Error::Config(
                ConfigError::CrossSlot { .. } | ConfigError::ResourcesCrossSlot { .. },
            )) => {
                assert_eq!(probe("{tag}"), Ok("yes"));
                "one tag"
            }
            Err(Error::Config(
                ConfigError::Unsupported { .. } | ConfigError::ReplicasUnsupported { .. },
            )) => "no",
            Err(Error::FencingUnsupported(_)) => "no",
            result => result.unwrap(),
        };
        assert_eq!(found, documented, "{feature} in the column {name}");
    }
}

/// The nodes of a column, and keys that no other row uses.
struct Probe<'a> {
    servers: &'a [Server],
    new_manager: NewManager<'a>,
    a: &'a str,
    b: &'a str,
    counter: &'a str,
}

impl Probe<'_> {
    fn run(&self, feature: &str) -> Result<&'static str, Error> {
        let Self { a, b, counter, .. } = *self;
        let manager = self.manager(|config| config)?;
        let lock = manager.lock(a);
        match feature {
            "acquire, renew, release" => {
                let lease = wait(lock.auto_renew(10 * MOMENT).acquire())?;
                wait_until("a renewal", HANG_LIMIT, || manager.stats().renewed > 0);
                self.assert_taken(&[a]);
                wait(lease.release())?;
                let _next = wait(manager.lock(a).acquire())?;
            }
            "run_within" => assert!(wait(lock.run_within(HANG_LIMIT, work))?),
            "woken by a release" => self.waking(&lock)?,
            "waiting line" => self.line(&lock)?,
            "fencing" => {
                let lock = lock.fencing(counter);
                assert!(fencing_token(&lock)? < fencing_token(&lock)?);
            }
            "shared_fencing" => {
                let [a, b] = [a, b].map(|resource| manager.lock(resource).shared_fencing(counter));
                assert!(fencing_token(&a)? < fencing_token(&b)?);
            }
            "fencing_by_clock" => {
                let lock = lock
                    .fencing(counter)
                    .configure(|config| config.fencing_by_clock(true));
                assert_eq!(fencing_token(&lock)?.to_string().len(), 16);
            }
            "lock_all" => {
                let _lease = wait(manager.lock_all([a, b]).acquire())?;
                self.assert_taken(&[a, b]);
            }
            "lock_any" => {
                let _first = wait(lock.acquire())?;
                assert_eq!(wait(manager.lock_any([a, b]).acquire())?.resource(), b);
            }
            "Locks" => {
                let _leases = wait(Locks::new([lock, manager.lock(b)]).acquire_within(HANG_LIMIT))?;
                self.assert_taken(&[a, b]);
            }
            "hold_at_least" => {
                wait(wait(lock.hold_at_least(HOUR).acquire())?.release())?;
                self.assert_taken(&[a]);
            }
            "max_hold" => {
                let lease = wait(
                    lock.configure(|config| config.max_hold(100 * MOMENT))
                        .acquire(),
                )?;
                wait_until("the end of the lease", HANG_LIMIT, || !lease.is_valid());
                assert_eq!(lease.check().unwrap_err().reason, LossReason::MaxHold);
            }
            "labels and holders" => {
                let _lease = wait(lock.label("probe").acquire())?;
                assert_eq!(wait(manager.holder(a))?.unwrap().label(), Some("probe"));
                assert_eq!(
                    wait(manager.watch_holder(a).next())
                        .unwrap()?
                        .unwrap()
                        .label(),
                    Some("probe")
                );
            }
            "hand_over" => {
                let _ticket = wait(wait(lock.acquire())?.hand_over(HOUR))?;
                self.assert_taken(&[a]);
            }
            "take_over" => {
                let ticket = wait(wait(lock.acquire())?.hand_over(HOUR))?;
                assert!(
                    wait(self.manager(|config| config)?.lock(a).take_over(&ticket))?.is_valid()
                );
            }
            "replicas" => {
                let _lease = wait(self.manager(|config| config.replicas(1))?.lock(a).acquire())?;
                if self
                    .servers
                    .iter()
                    .all(|server| server.command_calls("wait") == 0)
                {
                    return Ok("ignored");
                }
            }
            "restart_guard" => {
                match wait(
                    self.manager(|config| config.restart_guard(2 * HOUR))?
                        .lock(a)
                        .try_acquire(),
                ) {
                    Ok(_) => return Ok("ignored"),
                    Err(error) => assert!(error.to_string().contains("restart guard"), "{error}"),
                }
            }
            "verify, verify_with" => {
                let trial = Trial::default().key_prefix(a);
                for report in [
                    wait(manager.verify(HANG_LIMIT))?,
                    wait(manager.verify_with(HANG_LIMIT, &trial))?,
                ] {
                    assert!(
                        !report.nodes.is_empty() && report.worst() < Some(Severity::Error),
                        "{report:?}"
                    );
                }
            }
            "queues" => {
                let queue = match Claims::new(&manager, a) {
                    Err(claims::Error::NoServer) => return Ok("no"),
                    queue => queue.unwrap(),
                };
                wait(queue.add("id", "payload")).unwrap();
                let claim = wait(queue.try_claim()).unwrap().unwrap();
                assert_eq!(claim.payload(), b"payload");
                wait(claim.complete()).unwrap();
            }
            _ => panic!("the row `{feature}` has no probe"),
        }
        Ok("yes")
    }

    /// Checks that a caller gets a released resource long before its next attempt.
    fn waking(&self, lock: &Lock) -> Result<(), Error> {
        let lease = wait(lock.acquire())?;
        let (manager, waiter) = self.waiter(HOUR)?;
        wait_until("a refusal", HANG_LIMIT, || {
            manager.stats().attempts_failed > 0
        });
        wait(lease.release())?;
        wait_until("the waiter is woken", HANG_LIMIT, || waiter.is_finished());
        waiter.join().unwrap()
    }

    /// Checks that only the first of two callers asks, and that both are served.
    fn line(&self, lock: &Lock) -> Result<(), Error> {
        let lease = wait(lock.acquire())?;
        let waiters = [self.waiter(MOMENT)?, self.waiter(MOMENT)?];
        let mut before = [0, 0];
        wait_until(
            "one waiter asks 50 times, and the other does not",
            HANG_LIMIT,
            || {
                let now = waiters
                    .each_ref()
                    .map(|(manager, _)| manager.stats().attempts_failed);
                if now.contains(&0) || (now[0] > before[0] && now[1] > before[1]) {
                    before = now;
                }
                now[0] + now[1] >= before[0] + before[1] + 50
            },
        );
        wait(lease.release())?;
        waiters
            .into_iter()
            .try_for_each(|(_, waiter)| waiter.join().unwrap())
    }

    /// Starts another client, which waits for the resource and releases it.
    fn waiter(&self, retry_delay: Duration) -> Result<(Manager, Waiter), Error> {
        let manager = self.manager(|config| config.retry_delay(retry_delay))?;
        let lock = manager.lock(self.a);
        Ok((
            manager,
            thread::spawn(move || wait(wait(lock.acquire_within(2 * HOUR))?.release())),
        ))
    }

    #[track_caller]
    fn assert_taken(&self, resources: &[&str]) {
        let other = self.manager(|config| config).unwrap();
        for resource in resources {
            let result = wait(other.lock(*resource).try_acquire());
            assert_matches!(&result, Err(Error::NotAcquired(failure)) if failure.is_taken());
        }
    }

    fn manager(
        &self,
        change: impl FnOnce(ConfigBuilder) -> ConfigBuilder,
    ) -> Result<Manager, ConfigError> {
        (self.new_manager)(
            change(Config::builder().ttl(HOUR).operation_timeout(HANG_LIMIT)).build()?,
        )
    }
}

type Waiter = thread::JoinHandle<Result<(), Error>>;

fn fencing_token(lock: &Lock) -> Result<u64, Error> {
    let lease = wait(lock.acquire())?;
    let token = lease.fencing_token().unwrap().get();
    wait(lease.release())?;
    Ok(token)
}
