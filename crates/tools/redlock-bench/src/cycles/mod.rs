//! Measures acquiring and releasing without contention.

pub(crate) mod connections;
pub(crate) mod workload;

use redlock_tests::harness::Server;

use crate::failure::Failure;
use crate::measure::comparison::{Comparison, ROUNDS_OF_SLOW_SUBJECT, with_control};
use crate::measure::servers::urls;
use crate::subject::{Kind, Subject};
use workload::{Outage, Workload};

/// Runs one workload with every subject in turn, and prints a line for each. Returns their rates,
/// as ratios to the baseline.
pub(crate) fn compare(
    workload: &Workload,
    servers: &[Server],
    rounds: usize,
) -> Result<Vec<(Kind, f64)>, Failure> {
    let comparison = if workload.outage == Outage::None {
        let urls = urls(servers);
        let connect = async |kind| Subject::new(kind, &urls).await;
        on_new_connections(workload, &Kind::ALL, rounds, connect)?
    } else {
        during_outage(workload, servers, rounds)?
    };

    comparison.print(workload.name);
    Ok(comparison.rate_ratios())
}

/// Gives each subject new connections and threads in each round.
///
/// The thread and the core that a connection ends up on are a matter of luck, and stay the same for
/// as long as the connection. If rounds shared that luck, the interval would not show it.
fn on_new_connections(
    workload: &Workload,
    kinds: &[Kind],
    rounds: usize,
    connect: impl AsyncFn(Kind) -> Result<Subject, Failure>,
) -> Result<Comparison, Failure> {
    let rounds = workload.size.rounds(rounds);

    Comparison::measure(&with_control(kinds), rounds, |kind, _| {
        workload.threads.runtime()?.block_on(async {
            let subject = connect(*kind).await?;
            workload.warm_up(&subject).await?;
            workload.run(&subject, workload.size.cycles).await
        })
    })
}

/// Uses the same connections in all rounds, because they must exist before the outage.
fn during_outage(
    workload: &Workload,
    servers: &[Server],
    rounds: usize,
) -> Result<Comparison, Failure> {
    let runtime = workload.threads.runtime()?;
    let urls = urls(servers);

    let mut subjects = Vec::new();
    for (name, kind) in with_control(&Kind::ALL) {
        let subject = runtime.block_on(Subject::new(kind, &urls))?;
        runtime.block_on(workload.warm_up(&subject))?;
        subjects.push((name, subject));
    }

    workload.outage.begin(servers);
    let rounds = workload.size.rounds(rounds);
    let comparison = Comparison::measure(&subjects, rounds, |subject, round| {
        // `rslock` waits half a second for each reply of a frozen node.
        let is_slow = workload.outage == Outage::Frozen && subject.kind() == Kind::Rslock;
        if is_slow && round >= ROUNDS_OF_SLOW_SUBJECT {
            return Ok(None);
        }

        let cycles = if is_slow { 1 } else { workload.size.cycles };
        runtime.block_on(workload.run(subject, cycles))
    });
    workload.outage.end(servers);

    comparison
}
