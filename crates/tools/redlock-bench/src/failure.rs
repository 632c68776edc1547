//! The error type of the bench.

/// Any error: the bench prints it and ends.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;
