//! Tokio runtimes with one thread or with all.

use std::future::Future;
use std::io;

use tokio::runtime::{Builder, Runtime};

use crate::failure::Failure;

/// The number of threads of the client's runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Threads {
    One,
    /// One for each core.
    All,
}

impl Threads {
    pub(crate) fn runtime(self) -> io::Result<Runtime> {
        let mut builder = match self {
            Self::One => Builder::new_current_thread(),
            Self::All => Builder::new_multi_thread(),
        };
        builder.enable_all().build()
    }
}

/// Runs a future on a runtime with one thread, so that no wake-up crosses threads.
pub(crate) fn in_one_thread<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    Threads::One.runtime()?.block_on(work)
}
