//! `cargo xtask test --long`: runs the checks of a release as jobs with names, and keeps their results for each commit.

mod jobs;
mod platforms;
mod rebuild;
mod results;
mod selection;

use std::time::Instant;

pub(super) use self::jobs::find;
use self::jobs::{JOBS, LongJob, Work};
use self::results::Results;

/// Runs the jobs with these names, or without a name all. After a failure the other jobs still run.
pub(super) fn run(names: &[&str]) -> Result<(), String> {
    let jobs: Vec<&LongJob> = match names {
        [] => JOBS.iter().collect(),
        names => names
            .iter()
            .map(|name| find(name))
            .collect::<Result<_, _>>()?,
    };
    let (mut results, mut failures) = (Results::of_this_commit()?, Vec::new());
    for job in jobs {
        println!("\n==== job {}", job.name);
        #[allow(clippy::disallowed_methods, reason = "the summary has the duration")]
        let started = Instant::now();
        let outcome = match &job.work {
            Work::Task(task) => task(),
            Work::Tests(selection) => selection.run(),
        };
        results.add(job.name, &outcome, started.elapsed())?;
        if let Err(reason) = outcome {
            println!("{reason}");
            failures.push(format!("job {}: {reason}", job.name));
        }
    }
    print!("\n==== summary\n{results}");
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n"))
    }
}

/// Prints the results on this commit. Fails unless all jobs have passed.
pub(super) fn summary() -> Result<(), String> {
    let results = Results::of_this_commit()?;
    print!("{results}");
    if results.left().is_empty() {
        Ok(())
    } else {
        Err("not all jobs have passed".to_owned())
    }
}
