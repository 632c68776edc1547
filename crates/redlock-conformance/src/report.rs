//! The result of a run.

use std::fmt;

use thiserror::Error;

/// A check that failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{check}: {seen}; {demand}")]
#[non_exhaustive]
pub struct Violation {
    /// The name of the check that failed.
    pub check: &'static str,
    /// What happened.
    pub seen: String,
    /// What the runtime must do instead.
    pub demand: &'static str,
}

/// The result of a run without violations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    passed: Vec<&'static str>,
    repeated: Vec<&'static str>,
}

impl Report {
    /// The names of the checks, in order. They are the same for all runtimes.
    #[must_use]
    pub fn passed(&self) -> &[&'static str] {
        &self.passed
    }

    /// The names of the checks that were too slow at first and passed later. On an idle machine
    /// there are none.
    #[must_use]
    pub fn repeated(&self) -> &[&'static str] {
        &self.repeated
    }

    pub(crate) fn enter(&mut self, name: &'static str, repeated: bool) {
        self.passed.push(name);
        if repeated {
            self.repeated.push(name);
        }
    }
}

/// Shows the number of checks, and the names of the repeated ones.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} checks passed", self.passed.len())?;
        if self.repeated.is_empty() {
            return Ok(());
        }
        write!(f, ", not at the first try: {}", self.repeated.join(", "))
    }
}
