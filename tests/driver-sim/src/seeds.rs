//! The tests: many seeds, or the one in `REDLOCK_SEED` with its trace.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;

use crate::checks::tally::Tally;
use crate::coverage::{Coverage, Situation, methods, settings};
use crate::defaults::{self, Deployment, Workload};
use crate::exemptions::{Exemption, tests};
use crate::run::run;
use crate::scenario::{CommandFault, Feature, NodeFault};
use crate::world::digest::Digest;
use crate::world::protocol::Script;
use crate::world::software::Software;
use crate::world::state::Report;

const DEFAULT_SEEDS: u64 = 800;
/// How many times as many seeds run with `REDLOCK_LONG`.
const LONG_FACTOR: u64 = 25;

#[test]
fn seeds_pass_all_checks_and_use_all_features() {
    // Queues have seeds of their own.
    run_seeds(
        tests::CALLS,
        run,
        DEFAULT_SEEDS,
        expected().filter(|name| *name != Script::Queue.name()),
    );
}

/// Fails if a seed has a violation, or if none uses something that is `expected`. With the seeds of
/// a long run, it also fails if none uses an exemption that the table lists for this `kind`.
///
/// With `REDLOCK_DIGESTS`, it writes the digest of each seed to a file with the name `kind`.
pub(crate) fn run_seeds(
    kind: &str,
    run: fn(u64, bool) -> Report,
    default: u64,
    expected: impl Iterator<Item = &'static str>,
) {
    if let Some(seed) = variable("REDLOCK_SEED") {
        let report = run(seed, true);
        println!("{}", report.trace.unwrap());
        return assert_eq!(report.violation, None);
    }
    let seeds = variable("REDLOCK_SEEDS").unwrap_or_else(|| size(default, LONG_FACTOR * default));
    let first = variable("REDLOCK_FIRST_SEED").unwrap_or(0);
    println!("{seeds} seeds from REDLOCK_FIRST_SEED={first} on");
    let mut coverage = Coverage::default();
    let mut tally = Tally::default();
    let mut violations = BTreeMap::<_, Vec<_>>::new();
    let mut digests = Digest::folder().map(|folder| {
        fs::create_dir_all(&folder).unwrap();
        File::create(folder.join(kind)).unwrap()
    });

    for seed in first..first + seeds {
        let report = run(seed, false);
        if let Some(file) = &mut digests {
            writeln!(file, "{seed} {}", report.digest.unwrap()).unwrap();
        }

        coverage.add(report.coverage);
        tally.add(report.tally);
        if let Some((check, message)) = report.violation {
            violations
                .entry(check)
                .or_default()
                .push(format!("seed {seed} {message}"));
        }
    }
    print!("{tally}");
    for (check, found) in &violations {
        println!("{check}: {} of {seeds} seeds", found.len());
        found
            .iter()
            .take(10)
            .for_each(|line| println!("    {line}"));
    }
    assert!(
        violations.is_empty(),
        "for a trace: REDLOCK_SEED=<seed> cargo test -p redlock-driver-sim <this test>"
    );
    coverage
        .0
        .iter()
        .for_each(|(name, times)| println!("{times:>10} {name}"));

    // Fewer seeds than those of an ordinary run need not use everything.
    if seeds < default {
        return;
    }

    let unused: Vec<_> = expected
        .filter(|name| !coverage.0.contains_key(name))
        .collect();
    assert!(
        unused.is_empty(),
        "none of {seeds} seeds has used {unused:?}"
    );

    if seeds >= LONG_FACTOR * default {
        require_used_exemptions(kind, &tally);
    }
}

/// Fails unless the runs of a test have used each exemption that the table lists for it.
pub(crate) fn require_used_exemptions(kind: &str, tally: &Tally) {
    let listed = Exemption::ALL
        .iter()
        .filter(|it| it.test() == Some(kind) && it.is_on());
    let unused: Vec<_> = listed.filter(|it| !tally.has_used(**it)).collect();
    assert!(unused.is_empty(), "no seed needs {unused:?}: delete them");
}

#[test]
fn same_seed_gives_the_same_run() {
    let mut before = String::new();
    for seed in 0..variable("REDLOCK_SEEDS").unwrap_or(25) {
        let reports = [(); 2].map(|()| run(seed, true));
        let digests = reports
            .each_ref()
            .map(|it| it.digest.as_ref().unwrap().to_string());
        let [first, second] = reports.map(|it| it.trace.unwrap());
        let difference = first
            .lines()
            .zip(second.lines())
            .find(|(first, second)| first != second);
        assert!(
            first == second,
            "two runs of seed {seed} differ: {difference:#?}"
        );

        let [first, second] = digests;
        assert_eq!(first, second, "the digests of seed {seed}");
        assert_ne!(first, before);
        before = first;
    }
}

/// Returns all that the seeds must use.
fn expected() -> impl Iterator<Item = &'static str> {
    settings()
        .chain(methods())
        .chain(Feature::ALL.iter().map(|feature| feature.name()))
        // Only a waiter with an idle connection sends that one.
        .chain(
            Script::ALL
                .iter()
                .filter(|script| **script != Script::Nothing)
                .map(|script| script.name()),
        )
        // All but the first count when a user with scripts releases by their own command.
        .chain(Software::ALL[1..].iter().map(|it| it.name()))
        .chain(NodeFault::ALL.iter().map(|fault| fault.name()))
        .chain(defaults::expected(Deployment::Plain, Workload::Locks))
        .chain(CommandFault::ALL.iter().map(|fault| fault.name()))
        .chain(Situation::ALL.iter().map(|situation| situation.name()))
}

/// Returns `ordinary`, or `long` with `REDLOCK_LONG`.
pub(crate) fn size<T>(ordinary: T, long: T) -> T {
    if std::env::var_os("REDLOCK_LONG").is_some() {
        long
    } else {
        ordinary
    }
}

pub(crate) fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name} is not a number: {value}")),
    )
}
