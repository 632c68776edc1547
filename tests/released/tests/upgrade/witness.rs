//! Checks that two programs never hold a lease at the same time.
//!
//! Both programs append lines to one file when they acquire and release. So the lines are in the order of the events,
//! independently of leases and clocks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs};

use redlock_tests::harness::unique;

/// The file, which is removed when this is dropped.
pub(crate) struct Witness {
    pub(crate) path: PathBuf,
}

/// The content of the file.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// How often a program acquired a resource right after the other program.
    pub(crate) turns: BTreeMap<(String, &'static str), usize>,
    /// How many leases each program had.
    pub(crate) leases: BTreeMap<String, usize>,
    /// Whether the leases have fencing tokens.
    pub(crate) fenced: bool,
}

impl Witness {
    pub(crate) fn new() -> Self {
        let path = env::temp_dir().join(unique("redlock-witness"));
        fs::write(&path, "").unwrap();
        Self { path }
    }

    /// Reads the file.
    ///
    /// # Panics
    /// If two programs held a lease at once, or a fencing token did not increase.
    pub(crate) fn report(&self) -> Report {
        let lines = fs::read_to_string(&self.path).unwrap();
        // The last line may be incomplete.
        read(lines.rsplit_once('\n').unwrap_or_default().0)
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        // A file that is left over does no harm.
        let _ = fs::remove_file(&self.path);
    }
}

/// The state of one resource.
#[derive(Default)]
struct Resource<'a> {
    at_work: Option<&'a str>,
    last: Option<&'a str>,
    token: u64,
}

fn read(lines: &str) -> Report {
    let mut report = Report::default();
    let mut resources: BTreeMap<&str, Resource<'_>> = BTreeMap::new();
    for line in lines.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [name, program, what, token @ ..] = words.as_slice() else {
            panic!("{line:?}")
        };
        let resource = resources.entry(name).or_default();
        if *what == "ends" {
            assert_eq!(
                resource.at_work.take(),
                Some(*program),
                "two at once: {line}"
            );
            resource.last = Some(program);
            continue;
        }
        assert_eq!(
            resource.at_work.replace(program),
            None,
            "two at once: {line}"
        );
        *report.leases.entry((*program).to_owned()).or_default() += 1;
        if resource.last.is_some_and(|last| last != *program) {
            let program = if *program == "old" { "old" } else { "new" };
            *report
                .turns
                .entry(((*name).to_owned(), program))
                .or_default() += 1;
        }
        if let [token] = token {
            let token = token.parse().unwrap();
            assert!(
                token > resource.token,
                "{token} after {}: {line}",
                resource.token
            );
            resource.token = token;
            report.fenced = true;
        }
    }
    report
}

#[test]
fn turns_are_counted() {
    let report = read(
        "a old begins 1\na old ends\na new begins 2\nb old begins 1\na new ends\na new begins 3\n",
    );
    assert_eq!(report.turns, BTreeMap::from([(("a".to_owned(), "new"), 1)]));
    assert!(report.fenced);
}

#[test]
#[should_panic(expected = "two at once: a new begins")]
fn two_at_once_are_seen() {
    read("a old begins\na new begins\na old ends\na new ends\n");
}

#[test]
#[should_panic(expected = "1 after 1: a new begins 1")]
fn a_token_that_does_not_grow_is_seen() {
    read("a old begins 1\na old ends\na new begins 1\n");
}
