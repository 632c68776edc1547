//! Reads the output of a test program.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

/// The numbers of tests that passed and failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    passed: u64,
    failed: u64,
}

impl Count {
    /// Adds the numbers in lines such as `test result: ok. 12 passed; 0 failed; 1 ignored; ...`.
    pub(super) fn add(&mut self, output: &str) {
        for line in output
            .lines()
            .filter(|line| line.starts_with("test result: "))
        {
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

/// Services for continuous integration search the output for this text.
impl Display for Count {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} passed, {} failed", self.passed, self.failed)
    }
}

/// Returns the names of the tests that have failed.
pub(super) fn failed_tests(output: &str) -> BTreeSet<&str> {
    // A program that was killed prints no list. And the output of a child process can tear the line of a test apart.
    let (_, list) = output.rsplit_once("\nfailures:\n").unwrap_or_default();
    let listed = list.lines().map_while(|line| line.strip_prefix("    "));
    results(output)
        .filter(|(_, result)| *result == "FAILED")
        .map(|(test, _)| test)
        .chain(listed)
        .collect()
}

/// Returns the first lines of the first panic of a failed test.
pub(super) fn panic_message<'a>(output: &'a str, test: &str) -> Vec<&'a str> {
    let (_, rest) = output
        .split_once(&format!("---- {test} stdout ----\n"))
        .unwrap_or_default();
    let own = rest
        .lines()
        .take_while(|line| !line.ends_with(" stdout ----"));
    let panic = own.skip_while(|line| !line.contains(" panicked at "));
    panic
        .take_while(|line| !line.is_empty() && !line.starts_with("note: run with"))
        .take(6)
        .collect()
}

/// Returns the names of the tests that are known to have begun, and have no result.
///
/// On several threads, a program names a test that has run for a minute. On one thread, it names each test at its start.
pub(super) fn unfinished_tests(output: &str) -> Vec<&str> {
    let slow = output.lines().filter_map(|line| {
        line.strip_prefix("test ")?
            .split_once(" has been running for ")
    });
    let slow = slow.filter(|(slow, _)| results(output).all(|(test, _)| test != *slow));
    let has_result = |result: &str| {
        ["ok", "FAILED", "ignored"]
            .iter()
            .any(|word| result.starts_with(word))
    };
    let last = results(output)
        .last()
        .filter(|(_, result)| !has_result(result));
    slow.chain(last).map(|(test, _)| test).collect()
}

/// Returns the name and the result in each line such as `test a::b ... ok`.
fn results(output: &str) -> impl Iterator<Item = (&str, &str)> {
    let results = output
        .lines()
        .filter_map(|line| line.strip_prefix("test ")?.split_once(" ... "));
    results.map(|(test, result)| (test.trim_end_matches(" - should panic"), result))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_failed_tests_are_found() {
        let output = "test c ... FAILED\nfailures:\n\n---- a::b stdout ----\nwhy\n\nfailures:\n    a::b\n    c\n\n";
        assert_eq!(failed_tests(output), ["a::b", "c"].into());
        assert_eq!(
            failed_tests("test a ... ok\ntest b ... FAILED\nSegmentation fault"),
            ["b"].into()
        );
    }

    #[test]
    fn each_failed_test_has_its_own_panic() {
        let output = "---- a stdout ----\nError: 1\n\n---- b stdout ----\nlog\n\nthread 'b' panicked at b.rs:1:\nwhy\n\n\
                      failures:\n    a\n    b\n";
        assert_eq!(
            panic_message(output, "b"),
            ["thread 'b' panicked at b.rs:1:", "why"]
        );
        assert!(panic_message(output, "a").is_empty());
    }

    #[test]
    fn names_of_unfinished_tests_are_found() {
        let output = "test a has been running for over 60 seconds\ntest b has been running for over 60 seconds\n\
                      test a - should panic ... ok\n";
        assert_eq!(unfinished_tests(output), ["b"]);
        assert_eq!(
            unfinished_tests("test a ... ok\ntest b ... a child's output\n"),
            ["b"]
        );
    }
}
