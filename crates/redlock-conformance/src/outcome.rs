//! The outcome of one try of a check.

use std::fmt::{Arguments, Display};

/// The outcome of one try.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;

/// What went wrong in a try.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) seen: String,
    /// Whether one failure is enough. It is not if a busy machine may have caused it.
    pub(crate) certain: bool,
}

impl Failure {
    pub(crate) fn certain(seen: impl Display) -> Self {
        Self {
            seen: seen.to_string(),
            certain: true,
        }
    }

    pub(crate) fn likely(seen: impl Display) -> Self {
        Self {
            seen: seen.to_string(),
            certain: false,
        }
    }
}

/// Fails unless it `holds`. The check is not repeated.
pub(crate) fn must(holds: bool, otherwise: Arguments<'_>) -> Outcome {
    if holds {
        Ok(())
    } else {
        Err(Failure::certain(otherwise))
    }
}

/// Fails unless it `holds`. The check is repeated, because a busy machine may be the cause.
pub(crate) fn should(holds: bool, otherwise: Arguments<'_>) -> Outcome {
    if holds {
        Ok(())
    } else {
        Err(Failure::likely(otherwise))
    }
}

/// Adds the current step of a check to an error.
pub(crate) trait During<T> {
    /// Converts an error into a failure that names the step. The check is repeated.
    fn during(self, step: &str) -> Outcome<T>;
}

impl<T, E: Display> During<T> for Result<T, E> {
    fn during(self, step: &str) -> Outcome<T> {
        self.map_err(|error| Failure::likely(format_args!("{step}: {error}")))
    }
}
