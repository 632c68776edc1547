//! The program `redlock`: runs a command while it holds a lease on Redis, so that one machine at a
//! time runs it.
//!
//! `redlock run` does that. The other subcommands hand a lease on, end one, or inspect the nodes.
//!
//! | folder or file | subject |
//! | --- | --- |
//! | `args/` | the command line, and the texts of `--help` |
//! | `run/` | `run` and `acquire`: waits for the lease, holds it, and releases it |
//! | `run/process/` | the signals, the terminal and the children of `redlock run` itself |
//! | `run/guardian/` | the helper process that starts and stops the command |
//! | `run/work/` | which processes belong to the command, and which of them get a signal |
//! | `status/` | `status` and `list` |
//! | `release/`, `fence/`, `queue/`, `bench/`, `check.rs` | the subcommand of that name |
//! | `manual.rs` | `man` and `completions` |
//! | `nodes/` | URLs, the password and certificates, and advice for a node that fails |
//! | `store/` | reads and writes keys at the nodes, without a lease |
//! | `output/` | formats text, and writes it to the standard streams |
//! | `parent_leases.rs` | the tokens by which a call finds out that it runs under `redlock run` |
//! | `exit.rs` | exit codes, and the library's errors in terms of the options |
//!
//! `docs/internals/processes.md` has the rules that the three folders in `run/` follow.

#![forbid(unsafe_code)]

mod args;
mod bench;
mod check;
mod exit;
mod fence;
mod manual;
mod nodes;
mod output;
mod parent_leases;
mod queue;
mod release;
mod run;
mod runtime;
mod status;
mod store;
mod ticket;

use std::env;
use std::ffi::OsStr;
use std::process::ExitCode;

use clap::Parser as _;
use redlock_tokio::printable;

use args::{Cli, Subcommand};
use exit::{Code, Failure};
use run::guardian;

/// Parses the command line, runs the subcommand, and prints its failure if it has one.
fn main() -> ExitCode {
    // `redlock run` starts this program again for its two helper processes: the guardian starts and
    // stops the command, and the witness detects signals for the whole process group.
    match env::args_os().nth(1).as_deref().and_then(OsStr::to_str) {
        Some(guardian::start::SUBCOMMAND) => {
            return guardian::start::run(env::args_os().skip(2)).into();
        }
        Some(guardian::witness::SUBCOMMAND) => return guardian::witness::run().into(),
        _ => {}
    }

    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // `--help` and `--version` arrive here too. They go to standard output and succeed.
            let code = if error.use_stderr() {
                Code::USAGE
            } else {
                Code::OK
            };

            // The message repeats arguments, and these may contain control characters. So it is
            // made again from escaped arguments.
            let args = env::args_os().map(|arg| printable(&arg.to_string_lossy()).into_owned());
            let error = Cli::try_parse_from(args).err().unwrap_or(error);
            // Fails if the stream is closed. There is no other place to report that.
            let _ = error.print();
            return code.into();
        }
    };

    let result = match &cli.subcommand {
        Subcommand::Run(args) => run::run(args),
        Subcommand::Acquire(args) => run::acquire::run(args),
        Subcommand::List(args) => status::list::run(args),
        Subcommand::Check(args) => check::run(args),
        Subcommand::Status(args) => status::run(args),
        Subcommand::Release(args) => release::run(args),
        Subcommand::Fence(args) => fence::run(args),
        Subcommand::Queue(args) => queue::run(args),
        Subcommand::Bench(args) => bench::run(args),
        Subcommand::Completions { shell } => manual::print_completions(*shell),
        Subcommand::Man { subcommand } => manual::print_page(subcommand.as_deref()),
    };
    result.unwrap_or_else(Failure::report).into()
}
