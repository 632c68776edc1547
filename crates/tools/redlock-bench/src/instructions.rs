//! Counts instructions with callgrind. These figures do not depend on what else the machine does.
//!
//! Each figure is the difference between two runs with different numbers of cycles, divided by the difference in
//! cycles. So the instructions that run once per process do not count.

use std::process::Command;

use redlock_tests::harness::Server;
use tracing::Instrument as _;

use crate::core_rounds;
use crate::failure::Failure;
use crate::measure::runtime::in_one_thread;
use crate::measure::servers::{servers, urls};
use crate::subject::{Call, Kind, Stragglers, Subject};

/// Prints all figures. With `check`, prints only the core's, and fails if it is more than 5 % above the one on record.
pub(crate) fn count(check: bool) -> Result<(), Failure> {
    println!("\n{HEAD}");
    let core = count_core()?;
    print("core: acquire and release, 5 nodes", core);
    if check {
        let recorded: f64 = read_record(RECORD).ok_or("no figure on record")?;
        if core > recorded * TOLERANCE {
            return Err(format!(
                "the core takes {core:.0} instructions a cycle; {recorded} are on record"
            )
            .into());
        }
        println!("(on record: {recorded})");
        return Ok(());
    }
    let [server] = &servers(1)?[..] else {
        return Err("one node".into());
    };
    for (tasks, few, many) in [(1, 200, 1_200), (64, 5, 25)] {
        for kind in [Kind::Baseline, Kind::Redlock] {
            let cycle = count_cycle(kind, Call::Acquire, tasks, [few, many], server)?;
            print(
                &format!("{}: a cycle, 1 node, {tasks} at once", kind.name()),
                cycle,
            );
        }
    }
    for kind in Kind::ALL {
        let cycle = count_cycle(kind, Call::RunInSpan, 1, [200, 1_200], server)?;
        print(&format!("{}: a cycle in a span", kind.name()), cycle);
    }
    Ok(())
}

/// Runs the process that is counted: the cycles of some tasks on one thread.
pub(crate) fn main(arguments: &[String]) -> Result<(), Failure> {
    let [kind, in_span, tasks, cycles, url] = arguments else {
        return Err(
            "expected a subject, true for a span, the numbers of tasks and cycles, and a URL"
                .into(),
        );
    };
    let (tasks, cycles): (usize, usize) = (tasks.parse()?, cycles.parse()?);
    let call = if in_span.parse()? {
        Call::RunInSpan
    } else {
        Call::Acquire
    };
    in_one_thread(async {
        let kind = Kind::ALL
            .into_iter()
            .find(|it| it.name() == kind)
            .ok_or("no such subject")?;
        let subject = Subject::new(kind, std::slice::from_ref(url)).await?;
        let mut running = tokio::task::JoinSet::new();
        for task in 0..tasks {
            let subject = subject.clone();
            let work = async move {
                let mut stragglers = Stragglers::default();
                let resource = format!("bench:instructions:{task}");
                for _ in 0..cycles {
                    subject.cycle(call, &resource, &mut stragglers).await?;
                }
                Ok::<_, Failure>(())
            };
            running.spawn(work.instrument(call.span()));
        }
        while let Some(done) = running.join_next().await {
            done??;
        }
        Ok(())
    })
}

fn count_core() -> Result<f64, Failure> {
    let [few, many] = [1_000_u32, 11_000];
    let run = |times: u32| {
        run_callgrind(Command::new("valgrind"), |valgrind| {
            Ok(valgrind
                .arg(std::env::current_exe()?)
                .args([core_rounds::ROLE, &times.to_string()]))
        })
    };
    Ok((run(many)? - run(few)?) / f64::from(many - few))
}

fn count_cycle(
    kind: Kind,
    call: Call,
    tasks: u32,
    [few, many]: [u32; 2],
    server: &Server,
) -> Result<f64, Failure> {
    let [url] = &urls(std::slice::from_ref(server))[..] else {
        return Err("one node".into());
    };
    let run = |cycles: u32| {
        run_callgrind(Command::new("valgrind"), |valgrind| {
            let arguments = [
                ROLE,
                kind.name(),
                &(call == Call::RunInSpan).to_string(),
                &tasks.to_string(),
                &cycles.to_string(),
                url,
            ];
            Ok(valgrind.arg(std::env::current_exe()?).args(arguments))
        })
    };
    Ok((run(many)? - run(few)?) / f64::from(tasks * (many - few)))
}

/// Runs a program under callgrind, and returns how many instructions it took.
fn run_callgrind(
    mut valgrind: Command,
    arguments: impl FnOnce(&mut Command) -> Result<&mut Command, Failure>,
) -> Result<f64, Failure> {
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    let output = arguments(&mut valgrind)?.output()?;
    let report = String::from_utf8_lossy(&output.stderr);
    let collected = report
        .lines()
        .find_map(|line| line.split_once("Collected : ")?.1.trim().parse().ok());
    match collected {
        Some(collected) if output.status.success() => Ok(collected),
        _ => Err(format!("{valgrind:?}: {}\n{report}", output.status).into()),
    }
}

fn print(name: &str, instructions: f64) {
    println!("{name:<40} | {instructions:>12.0}");
}

/// Reads the figure on record, which is on the first line without `#`.
fn read_record(record: &str) -> Option<f64> {
    record
        .lines()
        .find(|line| !line.starts_with('#'))?
        .trim()
        .parse()
        .ok()
}

/// The first argument of the process that is counted.
pub(crate) const ROLE: &str = "counted";
const HEAD: &str = "instructions                             |    per cycle";
const RECORD: &str = include_str!("../core-instructions.txt");
/// The largest ratio to the figure on record.
const TOLERANCE: f64 = 1.05;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_has_a_figure() {
        assert!(read_record(RECORD).is_some_and(|figure| figure > 0.0));
        assert_eq!(read_record("# what it is\n123\n"), Some(123.0));
        assert_eq!(read_record("# nothing\n"), None);
    }
}
