//! The error type that the page about errors prints.

use std::assert_matches;

use redlock_tests::harness::{HANG_LIMIT, own_servers};
use redlock_tests::manual::code_blocks;
use redlock_tokio::{Config, Manager};

// The page prints the code from here to `job`.
use redlock_tokio::{ConfigError, Error, LockLost, RunError};

#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Lease(#[from] Error),
}

impl From<LockLost> for JobError {
    fn from(lost: LockLost) -> Self {
        Self::Lease(lost.into())
    }
}

impl<T> From<RunError<T>> for JobError {
    fn from(error: RunError<T>) -> Self {
        Self::Lease(error.into())
    }
}

async fn job(url: &str, config: Config) -> Result<(), JobError> {
    let manager = Manager::single(url, config)?;
    let lock = manager.lock("lock:job");
    // The first `?` is for the `RunError`, the second for the `LockLost` of the work.
    lock.run(async |lease| lease.check()).await??;
    Ok(())
}

#[tokio::test]
async fn printed_error_type_takes_the_errors_of_the_library() {
    let page = include_str!("../../../../../docs/errors.md");
    let (_, printed) = code_blocks(page).next().unwrap();
    assert!(include_str!("own_error.rs").contains(printed));

    let invalid = job("no URL", Config::default()).await;
    assert_matches!(invalid, Err(JobError::Config(_)));

    let Some(nodes) = own_servers(1) else { return };
    let config = || {
        Config::builder()
            .operation_timeout(HANG_LIMIT)
            .build()
            .unwrap()
    };
    job(&nodes[0].url(), config()).await.unwrap();

    nodes[0].set("lock:job", "another client");
    let taken = job(&nodes[0].url(), config()).await;
    assert_matches!(taken, Err(JobError::Lease(_)));
}
