//! Runs several test programs at a time, because most of them wait for servers and timers and use little processor
//! time. Builds that the tests do not need run beside them.

use std::collections::VecDeque;
use std::fmt::{self, Display, Formatter};
use std::fs::{self, File};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use super::repeat;
use crate::cargo::show;
use crate::cleanup::KillOnExit;
use crate::steps::{now, seconds};

/// A command, and its name in the output.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) name: String,
    pub(super) command: Command,
    /// Whether cargo builds something. Builds run one after the other, because cargo locks its folder.
    pub(super) builds: bool,
}

impl Job {
    /// A job for cargo.
    pub(super) fn build(command: Command) -> Self {
        Self { name: show(&command), command, builds: true }
    }
}

/// The numbers of tests that passed and failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) passed: u64,
    pub(super) failed: u64,
}

/// Runs all jobs, also after a failure, and then repeats the failed tests by themselves. Prints the output of each job
/// when it ends. Until then the output is in `folder`.
pub(super) fn run(jobs: Vec<Job>, folder: &Path) -> Result<Count, String> {
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    run_at_once(jobs, 2 * processors, folder)
}

fn run_at_once(jobs: Vec<Job>, at_once: usize, folder: &Path) -> Result<Count, String> {
    let (mut builds, mut tests): (VecDeque<_>, VecDeque<_>) = jobs.into_iter().partition(|job| job.builds);
    let mut running: Vec<Running> = Vec::new();
    let (mut count, mut failed) = (Count::default(), Vec::new());
    let (mut last_output, mut started) = (now(), 0);
    loop {
        let running_tests = running.iter().filter(|job| !job.builds).count();
        let next_tests = tests.len().min(at_once.saturating_sub(running_tests));
        let next_build = if running_tests < running.len() { None } else { builds.pop_front() };
        for job in next_build.into_iter().chain(tests.drain(..next_tests)) {
            running.push(Running::start(job, folder.join(format!("output-{started}")))?);
            started += 1;
        }
        if running.is_empty() {
            break;
        }
        thread::sleep(Duration::from_millis(20));
        let mut still_running = Vec::new();
        for mut program in running {
            let Some(status) = program.ended()? else {
                still_running.push(program);
                continue;
            };
            let output = program.output();
            println!("\n---- {}, {}\n{}", program.name, seconds(program.started.elapsed()), output.trim());
            count.add(&output);
            if !status.success() {
                println!("---- {}: {status}", program.name);
                let tests = if program.builds { Vec::new() } else { repeat::failed_tests(&output) };
                failed.push((program.name.clone(), repeat::only(&tests, &program.command), tests));
            }
            last_output = now();
        }
        running = still_running;
        if last_output.elapsed() > MAX_SILENCE {
            for program in &running {
                println!("---- {}, running for {}", program.name, seconds(program.started.elapsed()));
            }
            last_output = now();
        }
    }
    let mut still_failed = Vec::new();
    for (name, command, tests) in failed {
        let output = folder.join(format!("output-{started}"));
        started += 1;
        if !tests.is_empty() && passes(&name, command, output)? {
            println!("---- {name}: failed beside others, and passed alone: {}", tests.join(", "));
            count.failed = count.failed.saturating_sub(tests.len() as u64);
            count.passed += tests.len() as u64;
        } else {
            still_failed.push(name);
        }
    }
    if still_failed.is_empty() {
        Ok(count)
    } else {
        Err(format!("tests failed: {}", still_failed.join(", ")))
    }
}

/// Runs a command by itself, and prints its output.
fn passes(name: &str, command: Command, output: PathBuf) -> Result<bool, String> {
    let mut program = Running::start(Job { name: format!("{name}, again"), command, builds: false }, output)?;
    let status = program.process.wait().map_err(|error| format!("{name}: {error}"))?;
    println!("\n---- {}, {}\n{}", program.name, seconds(program.started.elapsed()), program.output().trim());
    Ok(status.success())
}

/// After this time without output, the running jobs are printed.
const MAX_SILENCE: Duration = Duration::from_secs(30);

/// A job that was started. It is killed when this is dropped.
struct Running {
    name: String,
    builds: bool,
    command: Command,
    process: Child,
    _guard: KillOnExit,
    output: PathBuf,
    started: Instant,
}

impl Running {
    fn start(Job { name, mut command, builds }: Job, output: PathBuf) -> Result<Self, String> {
        let file = File::create(&output).and_then(|file| Ok((file.try_clone()?, file)));
        let (stdout, stderr) = file.map_err(|error| format!("{}: {error}", output.display()))?;
        let process = command.stdout(stdout).stderr(stderr).spawn();
        let watched = process.and_then(|process| Ok((KillOnExit::new(&process)?, process)));
        let (_guard, process) = watched.map_err(|error| format!("{name} cannot be run: {error}"))?;
        Ok(Self { name, builds, command, process, _guard, output, started: now() })
    }

    fn ended(&mut self) -> Result<Option<ExitStatus>, String> {
        self.process.try_wait().map_err(|error| format!("{}: {error}", self.name))
    }

    /// Returns the output so far.
    fn output(&self) -> String {
        fs::read(&self.output).map_or_else(
            |error| format!("{}: {error}", self.output.display()),
            |bytes| String::from_utf8_lossy(&bytes).into_owned(),
        )
    }
}

/// Services for continuous integration search the output for this text.
impl Display for Count {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} passed, {} failed", self.passed, self.failed)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Fails if the process has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Count {
    /// Adds the numbers in lines such as `test result: ok. 12 passed; 0 failed; 1 ignored; ...`.
    fn add(&mut self, output: &str) {
        for line in output.lines().filter(|line| line.starts_with("test result: ")) {
            let words: Vec<&str> = line.split([' ', ';']).collect();
            let number = |name: &str| {
                let place = words.iter().position(|word| *word == name)?;
                words.get(place.checked_sub(1)?)?.parse::<u64>().ok()
            };
            self.passed += number("passed").unwrap_or_default();
            self.failed += number("failed").unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::env;

    use super::*;

    fn shell(name: &str, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job { name: name.to_owned(), command, builds: false }
    }

    /// Runs jobs two at a time, in a new folder.
    fn run_two_at_a_time(name: &str, jobs: Vec<Job>) -> Result<Count, String> {
        let folder = env::temp_dir().join(format!("redlock-jobs-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let outcome = run_at_once(jobs, 2, &folder);
        fs::remove_dir_all(&folder).unwrap();
        outcome
    }

    #[test]
    fn tests_are_counted_over_all_programs() {
        let one = "echo 'test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out'";
        let jobs = (0..3).map(|_| shell("one", one)).collect();
        let count = run_two_at_a_time("count", jobs).unwrap();
        assert_eq!(count.to_string(), "36 passed, 0 failed");
    }

    #[test]
    fn other_jobs_run_after_a_failure() {
        let witness = env::temp_dir().join(format!("redlock-witness-{}", std::process::id()));
        let last = format!("touch {}", witness.display());
        let jobs =
            vec![shell("bad", "exit 3"), shell("good", "true"), shell("worse", "exit 1"), shell("", &last)];
        let message = run_two_at_a_time("failure", jobs).unwrap_err();
        assert!(
            message.contains("bad") && message.contains("worse") && !message.contains("good"),
            "{message}"
        );
        fs::remove_file(witness).unwrap();
    }

    #[test]
    fn failed_tests_are_repeated_alone() {
        let fails =
            "printf 'x\\nfailures:\\n    a::b\\n\\ntest result: FAILED. 2 passed; 1 failed\\n'; exit 101";
        let alone = r#"[ "$0 $1" = "--exact a::b" ]"#;
        let flaky = shell("flaky", &format!("if {alone}; then exit; fi; {fails}"));
        assert_eq!(run_two_at_a_time("flaky", vec![flaky]), Ok(Count { passed: 3, failed: 0 }));
        let broken = run_two_at_a_time("broken", vec![shell("broken", fails)]);
        assert_eq!(broken, Err("tests failed: broken".to_owned()));
    }

    #[test]
    fn builds_run_one_after_the_other() {
        let folder = env::temp_dir().join(format!("redlock-lock-{}", std::process::id()));
        let script = format!("mkdir {0} && sleep 0.05 && rmdir {0}", folder.display());
        let jobs = (0..3).map(|_| Job { builds: true, ..shell("build", &script) }).collect();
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
