//! `cargo xtask test --long`: runs the checks of a release as jobs with names.

mod jobs;
mod platforms;
mod rebuild;
mod selection;

use std::time::Instant;

pub(super) use self::jobs::find;
use self::jobs::{JOBS, LongJob, Work};

/// Runs the jobs with these names, or without a name all. After a failure the other jobs still run.
pub(super) fn run(names: &[&str]) -> Result<(), String> {
    let jobs: Vec<&LongJob> = match names {
        [] => JOBS.iter().collect(),
        names => names
            .iter()
            .map(|name| find(name))
            .collect::<Result<_, _>>()?,
    };

    let mut summary = Vec::new();
    let mut failures = Vec::new();
    for LongJob { name, work } in jobs {
        println!("\n==== job {name}");
        #[allow(clippy::disallowed_methods, reason = "the summary has the duration")]
        let started = Instant::now();
        let outcome = match work {
            Work::Task(task) => task(),
            Work::Tests(selection) => selection.run(),
        };

        let seconds = started.elapsed().as_secs();
        match outcome {
            Ok(not_run) => summary.push(format!("{name} passed in {seconds} s. {not_run}")),
            Err(reason) => {
                println!("{reason}");
                summary.push(format!("{name} FAILED after {seconds} s."));
                failures.push(format!("job {name}: {reason}"));
            }
        }
    }

    println!("\n==== summary\n{}", summary.join("\n"));
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n"))
    }
}
