//! Counts how often a job runs when three sites, each with a node, start the README's cron line at the same moment.

use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use super::relay::Zones;
use crate::Head;
use crate::failure::Failure;
use crate::measure::monotonic::now;
use crate::measure::servers::servers;
use crate::options::{Group, Options};

/// Runs the chosen rows.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let mut head = Head::new(HEAD.to_owned());
    // Rounds that overlap delay each other's starts, which hides split votes between near sites.
    for (millis, at_once) in [(2, 1), (30, 8)] {
        let name = format!("3 sites, {millis} ms apart");
        if !options.wants(Group::Sites, &name, false) {
            continue;
        }
        head.print();
        let rounds = measure(millis, at_once)?;
        let [never, once, more] =
            [0, 1, 2].map(|runs| rounds.iter().filter(|it| it.runs.min(2) == runs).count());
        let errors: usize = rounds.iter().map(|round| round.errors).sum();
        let longest = rounds
            .iter()
            .map(|round| round.took)
            .max()
            .unwrap_or_default()
            .as_millis();
        println!("{name:<20} | {once:>8} | {never:>5} | {more:>10} | {errors:>6} | {longest:>17}");
    }
    Ok(())
}

fn measure(millis: u64, at_once: usize) -> Result<Vec<Round>, Failure> {
    let program = std::env::current_exe()?.with_file_name("redlock");
    if !program.is_file() {
        return Err(format!(
            "{} was not built: run `cargo xtask bench`",
            program.display()
        )
        .into());
    }
    let servers = servers(SITES)?;
    let zones = Zones::start(&servers, millis)?;
    let share = |first| -> Vec<_> {
        (first..ROUNDS)
            .step_by(at_once)
            .map(|number| round(&program, &zones, number))
            .collect()
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..at_once)
            .map(|first| scope.spawn(move || share(first)))
            .collect();
        let mut rounds = Vec::new();
        for thread in threads {
            rounds.extend(thread.join().map_err(|_| "a round has panicked")?);
        }
        rounds.into_iter().collect()
    })
}

struct Round {
    runs: usize,
    /// Programs that neither ran the job nor found the resource taken.
    errors: usize,
    took: Duration,
}

fn round(program: &Path, zones: &Zones, number: usize) -> Result<Round, Failure> {
    // All shells go on when this pipe is closed.
    let (barrier, start) = io::pipe()?;
    let mut children = Vec::new();
    for site in 0..SITES {
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"echo; read line; exec "$0" "$@""#])
            .arg(program)
            .arg("run");
        command.args(zones.urls(site).iter().flat_map(|url| ["--node", url]));
        command.args([
            "--resource",
            &format!("report-{number}"),
            "--at-least",
            "30s",
            "--",
            "echo",
            "ran",
        ]);
        let mut child = command
            .stdin(barrier.try_clone()?)
            .stdout(Stdio::piped())
            .spawn()?;
        child
            .stdout
            .as_mut()
            .ok_or("a shell without a pipe")?
            .read_exact(&mut [0])?;
        children.push(child);
    }
    let (started, mut runs, mut errors) = (now()?, 0, 0);
    drop(start);
    for child in children {
        let output = child.wait_with_output()?;
        runs += usize::from(output.stdout == b"ran\n");
        errors += usize::from(!matches!(output.status.code(), Some(0 | 75)));
    }
    Ok(Round {
        runs,
        errors,
        took: now()? - started,
    })
}

const HEAD: &str =
    "sites, 200 rounds    | ran once | never | more often | errors | longest round, ms";
const SITES: usize = 3;
const ROUNDS: usize = 200;
