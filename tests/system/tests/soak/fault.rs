//! Injects the faults. Each is a single failure after which the README promises one holder.

use std::thread;
use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{Random, Server};
use redlock_tokio::Config;

use crate::cache;
use crate::deployments::Deployment;
use crate::waiting::random_millis;

/// Something that happens to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// The snapshot has the keys of current and earlier holders.
    CrashWithRecentSnapshot,
    /// The snapshot is older than the TTL, so all its locks have expired.
    CrashWithOldSnapshot,
    CleanRestart,
    CrashAndFailover,
    PlannedFailover,
    StoppedReplica,
    FrozenReplica,
    FullCache,
}

impl Fault {
    pub(crate) const ALL: [Self; 8] = [
        Self::CrashWithRecentSnapshot,
        Self::CrashWithOldSnapshot,
        Self::CleanRestart,
        Self::CrashAndFailover,
        Self::PlannedFailover,
        Self::StoppedReplica,
        Self::FrozenReplica,
        Self::FullCache,
    ];

    /// Returns its name in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CrashWithRecentSnapshot => "crash, restart from a recent snapshot",
            Self::CrashWithOldSnapshot => "crash, restart from an old snapshot",
            Self::CleanRestart => "clean restart",
            Self::CrashAndFailover => "crash, failover",
            Self::PlannedFailover => "planned failover",
            Self::StoppedReplica => "stopped replica",
            Self::FrozenReplica => "frozen replica",
            Self::FullCache => "full cache",
        }
    }

    /// Returns whether a replica becomes the primary.
    pub(crate) fn is_failover(self) -> bool {
        matches!(self, Self::CrashAndFailover | Self::PlannedFailover)
    }

    /// Injects it into a healthy deployment, and ends it. All servers run when this returns.
    pub(crate) fn inject(self, deployment: &impl Deployment, random: &mut Random) {
        let primary = deployment.primary();
        let replica = *random.one_of(&deployment.replicas());

        match self {
            Self::CrashWithRecentSnapshot => {
                let age = random_millis(random, 500..5_000);
                crash_and_restart(primary, age, random);
            }
            Self::CrashWithOldSnapshot => {
                let age = Config::default().ttl().as_duration();
                crash_and_restart(primary, age, random);
            }
            Self::CleanRestart => {
                primary.shut_down();
                thread::sleep(random_millis(random, 0..2_000));
                primary.restart();
            }
            Self::CrashAndFailover => deployment.crash_and_fail_over(),
            Self::PlannedFailover => deployment.fail_over(),
            Self::StoppedReplica => {
                replica.shut_down();
                thread::sleep(random_millis(random, 1_000..12_000));
                replica.restart();
            }
            Self::FrozenReplica => {
                replica.freeze();
                thread::sleep(random_millis(random, 1_000..12_000));
                replica.thaw();
            }
            Self::FullCache => {
                cache::overfill(primary);
                thread::sleep(random_millis(random, 0..3_000));
                cache::make_room(primary);
            }
        }
    }
}

/// Takes a snapshot, kills the server when that has this age, and restarts it.
fn crash_and_restart(server: &Server, age: Duration, random: &mut Random) {
    cmd("SAVE").exec(&mut server.connection()).unwrap();
    thread::sleep(age);

    server.kill();
    thread::sleep(random_millis(random, 0..2_000));
    server.restart();
}
