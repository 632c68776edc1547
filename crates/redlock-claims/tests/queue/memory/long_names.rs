//! The name of a queue has the same limit as that of a resource.

use std::assert_matches;

use redlock_tokio::claims::{Claims, Error};
use redlock_tokio::{ConfigError, Error as LeaseError};

use super::start;
use crate::support::claim;

const LIMIT: usize = 256 * 1_024;

#[tokio::test(start_paused = true)]
async fn name_beyond_the_limit_is_refused() {
    let (_server, manager, _) = start();

    let refused = Claims::new(&manager, &*"a".repeat(LIMIT + 1)).unwrap_err();

    let Error::Lease(LeaseError::Config(error)) = refused else {
        panic!("{refused}");
    };
    assert_matches!(error, ConfigError::TooMany { max: LIMIT, .. });
    assert!(error.to_string().contains("bytes in names"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn longest_name_works() {
    let (_server, manager, _) = start();
    let queue = Claims::new(&manager, &*"a".repeat(LIMIT)).unwrap();

    queue.add("item", "").await.unwrap();
    claim(&queue).await.complete().await.unwrap();
}
