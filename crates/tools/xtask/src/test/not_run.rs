//! Lists what could not run on this machine, so that a run which passes does not hide it.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

/// The tests and servers that could not run, each with its reason. It is displayed as the last lines
/// of a run that has passed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub(super) struct NotRun(BTreeSet<String>);

impl NotRun {
    /// Takes an entry from each line.
    pub(super) fn from_lines(lines: &str) -> Self {
        Self(lines.lines().map(str::to_owned).collect())
    }

    /// Adds the entries of another list.
    pub(super) fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}

impl Display for NotRun {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return write!(formatter, "all passed");
        }

        writeln!(formatter, "not run, or only in part:")?;
        for entry in &self.0 {
            writeln!(formatter, "  {entry}")?;
        }
        write!(formatter, "all others passed, {} not run", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_what_did_not_run() {
        assert_eq!(NotRun::default().to_string(), "all passed");
        assert_eq!(
            NotRun::from_lines("a::one\nb::two\n").to_string(),
            "not run, or only in part:\n  a::one\n  b::two\nall others passed, 2 not run"
        );
    }

    #[test]
    fn names_are_sorted_without_duplicates() {
        let mut not_run = NotRun::from_lines("b::two\nb::two\n");
        not_run.add(NotRun::from_lines("a::one\nb::two\n"));
        assert_eq!(not_run, NotRun::from_lines("a::one\nb::two"));
    }
}
