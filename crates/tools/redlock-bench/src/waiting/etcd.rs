//! Measures what waiting costs on etcd: loops of `redlock run` beside loops of `etcdctl lock`, on one member.

use std::env::current_exe;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Stopwatch, wait_until};

use crate::failure::Failure;
use crate::options::{Group, Options};

const CONTENDERS: usize = 32;
const ROUNDS: u32 = 2;
const ROUND: Duration = Duration::from_secs(8);
/// Longer than the ttl of a place in the line.
const STANDBY: Duration = Duration::from_secs(4);

#[derive(Clone, Copy)]
enum Program {
    Etcdctl,
    Redlock,
}

#[derive(Default)]
struct Sum {
    leases: AtomicU64,
    writes: u64,
    time: Duration,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    if !options.wants(Group::Etcd, "etcd") {
        return Ok(());
    }
    let etcd = EtcdCluster::start(1);
    let mut rows = [
        ("etcdctl lock", Program::Etcdctl, Sum::default()),
        ("redlock run", Program::Redlock, Sum::default()),
    ];
    for _ in 0..ROUNDS {
        rows.iter_mut()
            .try_for_each(|(_, program, sum)| program.contend(&etcd, sum))?;
    }
    println!(
        "\netcd, {CONTENDERS} contenders | leases/s (ratio) | writes/lease | writes/s while all wait"
    );
    let mut baseline = None;
    for (name, program, sum) in rows {
        let leases = sum.leases.into_inner() as f64;
        let (rate, writes) = (leases / sum.time.as_secs_f64(), sum.writes as f64 / leases);
        let (ratio, waiting) = (
            rate / *baseline.get_or_insert(rate),
            program.stand_by(&etcd)?,
        );
        println!("{name:19} | {rate:9.1} ({ratio:.2}) | {writes:12.1} | {waiting:23.1}");
    }
    Ok(())
}

impl Program {
    /// Starts a process that waits for the lease, and runs `job`.
    fn start(self, etcd: &EtcdCluster, job: &str) -> Result<Child, Failure> {
        let url = etcd.urls().concat();
        let node = url.replace("http://", "etcd://");
        let (program, arguments): (_, &[&str]) = match self {
            Self::Etcdctl => (
                EtcdCluster::etcdctl().into(),
                &["--endpoints", &url, "--dial-timeout=30s", "lock", "r"],
            ),
            Self::Redlock => (
                current_exe()?.with_file_name("redlock"),
                &[
                    "run",
                    "--node",
                    &node,
                    "--resource",
                    "r",
                    "--ttl",
                    "5m",
                    "--timeout",
                    "5s",
                    "--wait",
                    "2m",
                ],
            ),
        };
        let mut command = Command::new(program);
        Ok(command
            .args(arguments)
            .args(["--", job])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?)
    }

    fn contend(self, etcd: &EtcdCluster, sum: &mut Sum) -> Result<(), Failure> {
        let (before, watch) = (writes(etcd), Stopwatch::start());
        let contender = || {
            while watch.elapsed() < ROUND {
                finish(self.start(etcd, "true")?)?;
                sum.leases.fetch_add(1, Ordering::Relaxed);
            }
            Ok::<_, Failure>(())
        };
        thread::scope(|scope| {
            let threads = [(); CONTENDERS].map(|()| scope.spawn(contender));
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().map_err(|_| "a contender has panicked")?)
        })?;
        sum.time += watch.elapsed();
        // An etcd lease that a process has left costs a write when it expires.
        for lease in etcd.ctl(&["lease", "list"]).lines().skip(1) {
            etcd.ctl(&["lease", "revoke", lease]);
        }
        sum.writes += writes(etcd) - before;
        Ok(())
    }

    /// Returns the writes per second while one process holds the lease, and the others wait.
    fn stand_by(self, etcd: &EtcdCluster) -> Result<f64, Failure> {
        // This job blocks when its output is full, and ends when that is closed.
        let mut all = (0..=CONTENDERS)
            .map(|_| self.start(etcd, "yes"))
            .collect::<Result<Vec<_>, _>>()?;
        wait_until("each process has a key", HANG_LIMIT, || {
            etcd.ctl(&["get", "--prefix", "r", "--keys-only"])
                .split_whitespace()
                .count()
                == all.len()
        });
        let before = writes(etcd);
        thread::sleep(STANDBY);
        let rate = (writes(etcd) - before) as f64 / STANDBY.as_secs_f64();
        all.iter_mut().for_each(|child| child.stdout = None);
        all.iter_mut()
            .try_for_each(|child| child.wait().map(drop))?;
        Ok(rate)
    }
}

fn finish(child: Child) -> Result<(), Failure> {
    let output = child.wait_with_output()?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

/// Returns how many entries the raft log has had.
fn writes(etcd: &EtcdCluster) -> u64 {
    etcd.metric("etcd_server_proposals_committed_total")
}
