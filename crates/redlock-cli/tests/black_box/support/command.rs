//! Builds command lines for the program.

use std::process::{Command, Stdio};

use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};

use super::running::Finished;

/// Whether the program has log events, such as the library's warnings. The build of the long job `no-logs` has none.
pub(crate) const HAS_LOG_EVENTS: bool = !matches!(STATIC_MAX_LEVEL, LevelFilter::OFF);

/// An option for `env` that restores the default action of signals. The tests may be started with signals ignored, such
/// as in the background of a script, and processes inherit that. Only GNU `env` has it.
pub(crate) const DEFAULT_SIGNALS: &str = if cfg!(target_os = "linux") {
    "--default-signal"
} else {
    "--"
};

/// Returns the built program, without nodes and passwords in its environment.
pub(crate) fn redlock() -> Command {
    let mut command = Command::new("env");
    command.args([DEFAULT_SIGNALS, env!("CARGO_BIN_EXE_redlock")]);
    for name in [
        "REDLOCK_NODES",
        "REDLOCK_PASSWORD",
        "REDLOCK_FENCING_TOKEN",
        "REDLOCK_LABEL",
        "REDLOCK_TICKET",
        "REDLOCK_TOKEN",
        "REDLOCK_TOKENS",
        "NO_COLOR",
    ] {
        command.env_remove(name);
    }
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Returns `redlock run` on these nodes. The caller adds the command to run.
pub(crate) fn run(urls: &[String], resource: &str, options: &[&str]) -> Command {
    let mut command = redlock();
    command
        .arg("run")
        .args(node_options(urls))
        .args(unhurried(options));
    command
        .args(["--resource", resource])
        .args(options)
        .arg("--");
    command
}

/// Returns `redlock run` with a shell script as the command.
pub(crate) fn run_script(
    urls: &[String],
    resource: &str,
    options: &[&str],
    script: &str,
) -> Command {
    let mut command = run(urls, resource, options);
    command.args(["sh", "-c", script]);
    command
}

/// Returns a `--timeout` that suits a busy machine, unless `options` has one.
pub(crate) fn unhurried(options: &[&str]) -> &'static [&'static str] {
    if options.contains(&"--timeout") {
        &[]
    } else {
        &["--timeout", "60s"]
    }
}

pub(crate) fn node_options(urls: &[String]) -> impl Iterator<Item = &str> {
    urls.iter().flat_map(|url| ["--node", url])
}

/// Returns the program on these nodes. `words` are a subcommand and its arguments.
pub(crate) fn subcommand(urls: &[String], words: &[&str]) -> Command {
    let mut command = redlock();
    command
        .arg(words[0])
        .args(node_options(urls))
        .args(unhurried(words))
        .args(&words[1..]);
    command
}

/// Runs a [`subcommand`] to its end.
#[track_caller]
pub(crate) fn call(urls: &[String], words: &[&str]) -> Finished {
    Finished::of(&mut subcommand(urls, words))
}
