//! Injects the faults. Each is a single failure after which the README promises one holder.

use std::thread;

use redis::cmd;
use redlock_tests::harness::Random;

use crate::cache;
use crate::deployments::Deployment;
use crate::waiting::random_millis;

/// Something that happens to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    CrashAndRestart,
    CleanRestart,
    CrashAndFailover,
    PlannedFailover,
    StoppedReplica,
    FrozenReplica,
    FullCache,
}

impl Fault {
    pub(crate) const ALL: [Self; 7] = [
        Self::CrashAndRestart,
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
            Self::CrashAndRestart => "crash, restart from an older snapshot",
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
            Self::CrashAndRestart => {
                cmd("SAVE").exec(&mut primary.connection()).unwrap();
                thread::sleep(random_millis(random, 500..5_000));

                primary.kill();
                thread::sleep(random_millis(random, 0..2_000));
                primary.restart();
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
