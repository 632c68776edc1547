//! Measures acquiring and releasing without contention.

pub(crate) mod connections;
pub(crate) mod figures;
pub(crate) mod workload;

use std::ops::Range;

use redlock_tests::harness::Server;

use crate::failure::Failure;
use crate::measure::servers::urls;
use crate::subject::{Kind, Subject};
use figures::Figures;
use workload::{Outage, Workload};

/// Runs one workload with every subject in turn, and prints a line for each. Returns their rates, as ratios to
/// the baseline.
///
/// The thread and the core that a connection ends up on are a matter of luck, and stay the same for as long as the
/// connection. So each subject has new connections and threads in each round, as in a program that uses no other
/// library. Before an outage connections must exist, so they are made once and used in all rounds.
pub(crate) fn compare(
    workload: &Workload,
    servers: &[Server],
    rounds: usize,
) -> Result<Vec<(Kind, f64)>, Failure> {
    let mut measured = Kind::ALL.map(|_| Vec::new());
    if workload.outage == Outage::None {
        for round in 0..rounds {
            for kind in rotated(round) {
                let runtime = workload.threads.runtime()?;
                runtime.block_on(run_rounds(
                    workload,
                    servers,
                    &[kind],
                    round..round + 1,
                    &mut measured,
                ))?;
            }
        }
    } else {
        let runtime = workload.threads.runtime()?;
        runtime.block_on(run_rounds(
            workload,
            servers,
            &Kind::ALL,
            0..rounds,
            &mut measured,
        ))?;
    }
    figures::print(workload.name, &measured);
    Ok(figures::rate_ratios(&measured))
}

/// Returns all kinds, beginning with another one in each round.
fn rotated(round: usize) -> [Kind; Kind::ALL.len()] {
    let mut kinds = Kind::ALL;
    kinds.rotate_left(round % Kind::ALL.len());
    kinds
}

/// Runs some rounds of some subjects on the same connections.
async fn run_rounds(
    workload: &Workload,
    servers: &[Server],
    kinds: &[Kind],
    rounds: Range<usize>,
    measured: &mut [Vec<Figures>],
) -> Result<(), Failure> {
    let urls = urls(servers);
    let mut subjects = Vec::new();
    for kind in kinds {
        let subject = Subject::new(*kind, &urls).await?;
        // Opens connections, loads scripts and fills caches.
        workload.warm_up(&subject).await?;
        subjects.push(subject);
    }
    workload.outage.begin(servers);
    for round in rounds {
        for kind in rotated(round) {
            let subject = subjects.iter().find(|subject| subject.kind() == kind);
            let (Some(subject), Some(measured)) = (subject, measured.get_mut(kind as usize)) else {
                continue;
            };
            if let Some(figures) = workload.run(subject, round + 1).await? {
                measured.push(figures);
            }
        }
    }
    workload.outage.end(servers);
    Ok(())
}
