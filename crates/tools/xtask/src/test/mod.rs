//! `cargo xtask test` and `check`: run the checks that must pass before a change is merged, or before a release.

mod builds;
mod environment;
mod long;
mod matrix;
mod options;
mod ordinary;
mod output;
mod quiet;
mod released;
mod side_by_side;
mod suite;
mod upgrade;
mod valkey;

pub(crate) use self::options::Options;
pub(crate) use self::released::run as released;
pub(crate) use self::upgrade::run as upgrade;

/// Runs the checks that the options choose.
pub(crate) fn run(options: &Options) -> Result<(), String> {
    match options {
        Options {
            servers: Some(entries),
            ..
        } => matrix::run(entries, options.long),
        Options { quick: true, .. } => ordinary::quick::run(),
        Options { summary: true, .. } => long::summary(),
        Options { long: true, .. } => long::run(&options.jobs),
        Options { .. } => ordinary::product::run().map(drop),
    }
}

/// Runs the lints, and the tests that [`run`] leaves out without options.
pub(crate) fn check() -> Result<(), String> {
    ordinary::check::run().map(drop)
}
