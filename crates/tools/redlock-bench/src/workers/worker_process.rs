//! Runs the bench as its own child, so that another process with its own manager acquires the same lease.
//!
//! | command | reply |
//! | --- | --- |
//! | `acquire` | `acquired NANOS`, the time after it |
//! | `release` | `released NANOS`, the time before it |

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use redlock_tokio::Lease;
use tokio::io::AsyncBufReadExt as _;

use super::contention_worker::MAX_WAIT;
use crate::failure::Failure;
use crate::measure::monotonic::{self, now};
use crate::measure::runtime::in_one_thread;
use crate::subject;

/// A child process, as its parent sees it. It ends with its parent.
#[derive(Debug)]
pub(crate) struct WorkerProcess {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl WorkerProcess {
    pub(crate) fn start(urls: &[String], resource: &str) -> Result<Self, Failure> {
        let mut child = Command::new(std::env::current_exe()?)
            .args([ROLE, &urls.join(","), resource])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err("a child process without pipes".into());
        };
        Ok(Self {
            child,
            input,
            output: BufReader::new(output),
        })
    }

    pub(crate) fn send(&mut self, command: &str) -> Result<(), Failure> {
        writeln!(self.input, "{command}")?;
        Ok(())
    }

    fn read_line(&mut self) -> Result<String, Failure> {
        let mut line = String::new();
        match self.output.read_line(&mut line)? {
            0 => Err(format!("a child process has ended: {:?}", self.child.wait()).into()),
            _ => Ok(line),
        }
    }

    /// Reads a reply of the form `NAME NANOS`.
    pub(crate) fn read_time(&mut self, name: &str) -> Result<Duration, Failure> {
        let line = self.read_line()?;
        let nanos = line
            .strip_prefix(name)
            .ok_or_else(|| format!("expected {name:?}, got {line:?}"))?;
        monotonic::parse(nanos)
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        // Fails if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the child until its parent closes the pipe.
pub(crate) fn main(arguments: &[String]) -> Result<(), Failure> {
    let [urls, resource] = arguments else {
        return Err("a child process needs nodes and a resource".into());
    };
    let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    in_one_thread(handle_commands(&urls, resource))
}

async fn handle_commands(urls: &[String], resource: &str) -> Result<(), Failure> {
    let manager = subject::manager(urls)?;
    // Opens connections, loads scripts and fills caches.
    for _ in 0..20 {
        manager
            .lock(format!("{resource}:warm-up:{}", std::process::id()))
            .acquire()
            .await?
            .release()
            .await?;
    }
    let lock = manager.lock(resource);
    let mut lease: Option<Lease> = None;
    let mut commands = tokio::io::BufReader::new(tokio::io::stdin()).lines();
    println!("ready 0");
    while let Some(command) = commands.next_line().await? {
        match (command.as_str(), lease.take()) {
            ("acquire", None) => {
                let acquired = lock.acquire_within(MAX_WAIT).await?;
                println!("acquired {}", now()?.as_nanos());
                lease = Some(acquired);
            }
            ("release", Some(held)) => {
                let started = now()?;
                held.release().await?;
                println!("released {}", started.as_nanos());
            }
            _ => return Err(format!("unexpected command: {command:?}").into()),
        }
    }
    Ok(())
}

/// The first argument of a child process.
pub(crate) const ROLE: &str = "worker";
