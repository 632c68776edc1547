//! Builds test programs, and runs some of their tests in the long form.

use crate::servers;
use crate::test::builds::{self, Build, TestProgram};
use crate::test::environment::TestEnvironment;
use crate::test::side_by_side::{self, Job};
use crate::test::valkey::Valkey;
use crate::test::{quiet, suite};

/// The tests or servers that a job had to leave out on this machine.
pub(super) type NotRun = Vec<String>;

/// Some tests of one program.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection {
    /// The root file of the program.
    pub(super) source: &'static str,
    /// Parts of the names of tests, and options such as `--skip=name`.
    pub(super) arguments: &'static [&'static str],
    is_on_valkey: bool,
    needs_services: bool,
}

/// Selects tests to run on the system's Redis.
pub(super) const fn tests(source: &'static str, arguments: &'static [&'static str]) -> Selection {
    Selection {
        source,
        arguments,
        is_on_valkey: false,
        needs_services: false,
    }
}

/// Runs the programs side by side, and the tests that need a quiet machine alone.
pub(super) fn run(selections: &[Selection], optimized: Option<Build>) -> Result<NotRun, String> {
    let redis = TestEnvironment::new(servers::provide()?.program, true)?;
    servers::provide_etcd()?;
    if selections.iter().any(|selection| selection.needs_services) {
        servers::provide_services()?;
    }
    let valkey = selections
        .iter()
        .any(|selection| selection.is_on_valkey)
        .then(Valkey::provide)
        .transpose()?;
    let program = valkey.as_ref().and_then(Valkey::program);
    let second = TestEnvironment::new(program.map(|program| program.path.clone()), true)?;

    let sources: Vec<_> = selections
        .iter()
        .map(|selection| selection.source)
        .collect();
    let programs = match optimized {
        Some(build) => build.optimized_test_programs(&sources)?,
        None => builds::some_test_programs(&sources)?,
    };
    let mut jobs = Vec::new();
    for selection in selections {
        if !selection.is_on_valkey {
            jobs.push(selection.job(&programs, &redis)?);
        } else if let Some(program) = program {
            let job = selection.job(&programs, &second)?;
            jobs.push(Job {
                name: format!("{} on {}", job.name, program.version),
                ..job
            });
        }
    }
    quiet::set_apart(&mut jobs)?;
    println!("{}", side_by_side::run(jobs, &redis)?);
    let no_valkey = valkey.as_ref().and_then(Valkey::not_run);
    Ok(redis
        .finish()?
        .into_iter()
        .chain(second.finish()?)
        .chain(no_valkey)
        .collect())
}

impl Selection {
    /// Returns the same tests, to run on Valkey.
    pub(super) const fn on_valkey(self) -> Self {
        Self {
            is_on_valkey: true,
            ..self
        }
    }

    /// Returns the same tests, for which Celery and other real programs are fetched.
    pub(super) const fn with_services(self) -> Self {
        Self {
            needs_services: true,
            ..self
        }
    }

    /// Returns the parts of names among the arguments.
    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.arguments
            .iter()
            .copied()
            .filter(|argument| !argument.starts_with('-'))
    }

    /// Returns the command. Fails if a name matches no test, because a test that was renamed would be left out unnoticed.
    fn job(&self, programs: &[TestProgram], environment: &TestEnvironment) -> Result<Job, String> {
        let mut job = TestProgram::find(programs, self.source)?.job(environment);
        job.command
            .args(self.arguments)
            .args(suite::repetitions(self.source));
        let tests = job.tests()?;
        let missing = self
            .names()
            .find(|name| !tests.iter().any(|test| test.contains(name)));
        missing.map_or(Ok(job), |name| {
            Err(format!("no test in {} is called {name}", self.source))
        })
    }
}
