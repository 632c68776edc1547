//! Runs several test programs at a time, because most of them wait for servers and timers and use little processor
//! time. Builds that the tests do not need, and tests that only compute, run beside them.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use super::environment::{TestEnvironment, processors};
use super::output::{Count, failed_tests, panic_message, unfinished_tests};
use crate::cargo::{output, show};
use crate::cleanup::KillOnExit;
use crate::steps::{now, seconds};

/// A command, and its name in the output.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) name: String,
    pub(super) command: Command,
    pub(super) kind: Kind,
}

/// What may run at the same time as a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Only builds and computations. These jobs run first.
    Alone,
    /// No other build, because cargo locks its folder. It has a low priority.
    Build,
    /// One such job for each processor.
    Computation,
    /// Other tests, builds and computations.
    Tests,
}

impl Job {
    /// A job for cargo.
    pub(super) fn build(command: &Command) -> Self {
        Self {
            name: show(command),
            command: with_low_priority(command),
            kind: Kind::Build,
        }
    }

    /// Returns the names of the tests that a test program runs with the arguments of this job.
    pub(super) fn tests(&self) -> Result<Vec<String>, String> {
        let mut command = in_environment_of(&self.command, self.command.get_program());
        let list = output(command.args(self.command.get_args()).arg("--list"))?;
        Ok(list
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
            .map(str::to_owned)
            .collect())
    }

    /// Returns a job with some of its tests, or `None` if none is chosen.
    pub(super) fn only(&self, is_chosen: impl Fn(&str) -> bool) -> Result<Option<Self>, String> {
        let mut tests = self.tests()?;
        tests.retain(|test| is_chosen(test));
        let mut command = in_environment_of(&self.command, self.command.get_program());
        command.arg("--exact").args(&tests);
        Ok((!tests.is_empty()).then(|| Self {
            name: self.name.clone(),
            command,
            kind: self.kind,
        }))
    }

    /// Marks tests that keep a processor busy, and do not depend on real time.
    pub(super) fn set_computation(&mut self) {
        self.kind = Kind::Computation;
    }

    /// Gives the job only the processor time that all other programs of the machine leave.
    pub(super) fn lower_priority(&mut self) {
        self.command = with_low_priority(&self.command);
    }
}

fn with_low_priority(command: &Command) -> Command {
    let mut nice = in_environment_of(command, "nice".as_ref());
    nice.args(["-n", "19"])
        .arg(command.get_program())
        .args(command.get_args());
    nice
}

/// Returns a command without arguments that has the variables and the folder of another.
pub(super) fn in_environment_of(other: &Command, program: &OsStr) -> Command {
    let mut command = Command::new(program);
    command.envs(
        other
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    if let Some(folder) = other.get_current_dir() {
        command.current_dir(folder);
    }
    command
}

/// Runs each job once, and prints its output when it ends. After a failure the other jobs still run, but a job that hangs
/// ends them all. The error names the tests.
pub(super) fn run(jobs: Vec<Job>, environment: &TestEnvironment) -> Result<Count, String> {
    run_at_once(
        jobs,
        2 * processors(),
        environment.time_limit(),
        environment.folder(),
    )
}

fn run_at_once(
    mut jobs: Vec<Job>,
    at_once: usize,
    limit: Duration,
    folder: &Path,
) -> Result<Count, String> {
    jobs.sort_by_key(|job| job.kind);
    let mut waiting = VecDeque::from(jobs);
    let mut running: Vec<Running> = Vec::new();
    let (mut count, mut failures) = (Count::default(), Vec::new());
    let (mut last_output, mut hangs) = (now(), false);
    while !hangs && waiting.len() + running.len() > 0 {
        while let Some(job) = next(&mut waiting, &running, at_once) {
            running.push(Running::start(
                job,
                folder.join(format!("output-{}", waiting.len())),
            )?);
        }
        thread::sleep(Duration::from_millis(20));
        let mut still_running = Vec::new();
        for mut program in running {
            let (status, taken) = (program.ended()?, program.started.elapsed());
            // With a low priority, a job may hardly advance until the tests have ended.
            let is_low = matches!(program.kind, Kind::Build | Kind::Computation);
            let limit = if is_low {
                limit.saturating_mul(2)
            } else {
                limit
            };
            if status.is_none() && taken < limit {
                still_running.push(program);
                continue;
            }
            let output = program.output();
            println!(
                "\n---- {}, {}\n{}",
                program.name,
                seconds(taken),
                output.trim()
            );
            count.add(&output);
            if let Some(failure) = failure(status, limit, &output) {
                println!("---- {}: {failure}", program.name);
                failures.push(format!("{}: {failure}", program.name));
            }
            hangs |= status.is_none();
            last_output = now();
        }
        running = still_running;
        if last_output.elapsed() > MAX_SILENCE {
            for program in &running {
                println!(
                    "---- {}, running for {}",
                    program.name,
                    seconds(program.started.elapsed())
                );
            }
            last_output = now();
        }
    }
    if failures.is_empty() {
        Ok(count)
    } else {
        Err(format!("\n  {}", failures.join("\n  ")))
    }
}

/// Takes the first job that may start beside those that are running.
fn next(waiting: &mut VecDeque<Job>, running: &[Running], at_once: usize) -> Option<Job> {
    let count = |kind| running.iter().filter(|job| job.kind == kind).count();
    let place = waiting.iter().position(|job| match job.kind {
        Kind::Alone => count(Kind::Alone) + count(Kind::Tests) == 0,
        Kind::Build => count(Kind::Build) == 0,
        Kind::Computation => 2 * count(Kind::Computation) < at_once,
        Kind::Tests => count(Kind::Alone) == 0 && count(Kind::Tests) < at_once,
    })?;
    waiting.remove(place)
}

/// Describes how a job has failed, with each test and its panic. A job without a status has not ended within the limit.
fn failure(status: Option<ExitStatus>, limit: Duration, output: &str) -> Option<String> {
    let head = match status {
        Some(status) if status.success() => return None,
        Some(status) => status.to_string(),
        None => format!("has not ended after {}", seconds(limit)),
    };
    let failed = failed_tests(output).into_iter().map(|test| {
        let message: String = panic_message(output, test)
            .iter()
            .map(|line| format!("\n      {line}"))
            .collect();
        format!("\n    failed: {test}{message}")
    });
    let unfinished = unfinished_tests(output)
        .into_iter()
        .map(|test| format!("\n    not ended: {test}"));
    Some([head].into_iter().chain(failed).chain(unfinished).collect())
}

/// After this time without output, the running jobs are printed.
const MAX_SILENCE: Duration = Duration::from_secs(30);

/// A job that was started. It is killed when this is dropped.
struct Running {
    name: String,
    kind: Kind,
    process: Child,
    _guard: KillOnExit,
    output: PathBuf,
    started: Instant,
}

impl Running {
    fn start(
        Job {
            name,
            mut command,
            kind,
        }: Job,
        output: PathBuf,
    ) -> Result<Self, String> {
        let file = File::create(&output).and_then(|file| Ok((file.try_clone()?, file)));
        let (stdout, stderr) = file.map_err(|error| format!("{}: {error}", output.display()))?;
        let process = command.stdout(stdout).stderr(stderr).spawn();
        let watched = process.and_then(|process| Ok((KillOnExit::new(&process)?, process)));
        let (_guard, process) =
            watched.map_err(|error| format!("{name} cannot be run: {error}"))?;
        Ok(Self {
            name,
            kind,
            process,
            _guard,
            output,
            started: now(),
        })
    }

    fn ended(&mut self) -> Result<Option<ExitStatus>, String> {
        self.process
            .try_wait()
            .map_err(|error| format!("{}: {error}", self.name))
    }

    /// Returns the output so far.
    fn output(&self) -> String {
        fs::read(&self.output).map_or_else(
            |error| format!("{}: {error}", self.output.display()),
            |bytes| String::from_utf8_lossy(&bytes).into_owned(),
        )
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Fails if the process has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::env;

    use super::*;
    use crate::cleanup::temporary_folder;

    fn shell(name: &str, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job {
            name: name.to_owned(),
            command,
            kind: Kind::Tests,
        }
    }

    /// Runs jobs two at a time, in a new folder.
    fn run_two_at_a_time(name: &str, jobs: Vec<Job>) -> Result<Count, String> {
        let folder = env::temp_dir().join(format!("redlock-jobs-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let outcome = run_at_once(jobs, 2, Duration::MAX, &folder);
        fs::remove_dir_all(&folder).unwrap();
        outcome
    }

    #[test]
    fn tests_are_counted_over_all_programs() {
        let one =
            "echo 'test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out'";
        let jobs = (0..3).map(|_| shell("one", one)).collect();
        let count = run_two_at_a_time("count", jobs).unwrap();
        assert_eq!(count.to_string(), "36 passed, 0 failed");
    }

    #[test]
    fn job_is_narrowed_to_exact_names() {
        let job = shell("", "echo 'a: test'; echo 'ab: test'");
        assert!(
            job.only(|test| test == "a")
                .unwrap()
                .unwrap()
                .command
                .get_args()
                .eq(["--exact", "a"])
        );
        assert!(job.only(|_| false).unwrap().is_none());
    }

    #[test]
    fn other_jobs_run_after_a_failure() {
        let witness = env::temp_dir().join(format!("redlock-witness-{}", std::process::id()));
        let last = format!("touch {}", witness.display());
        let jobs = vec![
            shell("bad", "exit 3"),
            shell("good", "true"),
            shell("worse", "exit 1"),
            shell("", &last),
        ];
        let message = run_two_at_a_time("failure", jobs).unwrap_err();
        assert!(
            message.contains("bad") && message.contains("worse") && !message.contains("good"),
            "{message}"
        );
        fs::remove_file(witness).unwrap();
    }

    #[test]
    fn test_that_would_pass_the_second_time_fails_the_run() {
        let ran = temporary_folder().unwrap().join("ran");
        let script = format!(
            "mkdir {} || exit 0; printf 'test a::b ... FAILED\\n\\nfailures:\\n    a::b\\n'; exit 101",
            ran.display()
        );
        let outcome = run_two_at_a_time("flaky", vec![shell("flaky", &script)]);
        assert_eq!(
            outcome.unwrap_err(),
            "\n  flaky: exit status: 101\n    failed: a::b"
        );
    }

    #[test]
    fn job_that_hangs_ends_the_run() {
        let jobs = vec![shell("hangs", "exec sleep 600"), shell("later", "exit 1")];
        let outcome = run_at_once(
            jobs,
            1,
            Duration::from_millis(100),
            &temporary_folder().unwrap(),
        );
        assert_eq!(outcome.unwrap_err(), "\n  hangs: has not ended after 0.1 s");
        let named = failure(None, Duration::from_secs(1), "test a::b ... ");
        assert_eq!(
            named.unwrap(),
            "has not ended after 1.0 s\n    not ended: a::b"
        );
    }

    #[test]
    fn no_tests_run_beside_a_job_that_must_be_alone() {
        let log = temporary_folder().unwrap().join("log");
        let job = |kind| {
            let script = format!(
                "exec >>{}; echo {kind:?}; sleep 0.05; echo ends",
                log.display()
            );
            Job {
                kind,
                ..shell("", &script)
            }
        };
        let jobs = [Kind::Tests, Kind::Alone, Kind::Tests, Kind::Alone].map(job);
        run_two_at_a_time("alone", jobs.into()).unwrap();
        let log = fs::read_to_string(log).unwrap();
        assert!(
            log.starts_with("Alone\nends\nAlone\nends\n") && log.lines().count() == 8,
            "{log}"
        );
    }

    #[test]
    fn builds_and_lowered_jobs_have_a_low_priority() {
        let mut job = shell(
            "low",
            "[ $(nice 2>/dev/null || ps -o nice= -p $$) -gt 0 ] && [ $KEPT$PWD = yes/ ]",
        );
        job.command.env("KEPT", "yes").current_dir("/");
        let build = Job::build(&job.command);
        job.lower_priority();
        assert_eq!(
            run_two_at_a_time("low", vec![build, job]),
            Ok(Count::default())
        );
    }

    #[test]
    fn builds_run_one_after_the_other() {
        let folder = env::temp_dir().join(format!("redlock-lock-{}", std::process::id()));
        let script = format!("mkdir {0} && sleep 0.05 && rmdir {0}", folder.display());
        let jobs = (0..3)
            .map(|_| Job {
                kind: Kind::Build,
                ..shell("build", &script)
            })
            .collect();
        assert_eq!(run_two_at_a_time("builds", jobs), Ok(Count::default()));
    }

    #[test]
    fn programs_run_at_the_same_time() {
        // Each program waits for a file that the other creates.
        let folder = env::temp_dir().join(format!("redlock-pipes-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let script = |mine: &str, other: &str| {
            let folder = folder.display();
            format!("touch {folder}/{mine}; until [ -e {folder}/{other} ]; do sleep 0.01; done")
        };
        let jobs = vec![shell("a", &script("a", "b")), shell("b", &script("b", "a"))];
        assert_eq!(run_two_at_a_time("together", jobs), Ok(Count::default()));
        fs::remove_dir_all(folder).unwrap();
    }
}
