//! A queue on Redis whose items are leased to one worker at a time.
//!
//! | type | what it is | begin with |
//! | --- | --- | --- |
//! | [`Manager`](redlock_driver::Manager) | the connection, from `redlock-tokio` or another adapter | `single`, `close` |
//! | **[`Claims`]** | the queue | `new`, `add`, `claim_within`, `status` |
//! | **[`Claim`]** | an item that a worker has | `run`, `complete`, `retry_in`, `set_aside` |
//!
//! Each adapter, `redlock-blocking` included, has these types with its feature `claims`. Programs
//! use them from there.
//!
//! ```no_run
//! use std::time::Duration;
//! use redlock_tokio::claims::Claims;
//! use redlock_tokio::{Config, Manager};
//!
//! # async fn resize(_: &[u8]) -> Result<(), std::io::Error> { Ok(()) }
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let manager = Manager::single("redis://127.0.0.1:6379", Config::default())?;
//! let images = Claims::new(&manager, "thumbnails")?;
//! images.add("image-17", "s3://in/17.png").await?;
//!
//! // Waits through restarts and failovers. Fails only for a lasting reason.
//! while let Some(claim) = images.claim_within(Duration::MAX).await? {
//!     let ended = match claim.run(resize(claim.payload())).await {
//!         Ok(Ok(())) => claim.complete().await,
//!         Ok(Err(_)) => claim.retry_in(Duration::from_secs(30)).await,
//!         Err(lost) => Err(lost.into()),
//!     };
//!     if let Err(error) = ended {
//!         eprintln!("the item may be handed out again: {error}");
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! In tests, a queue also works on a `MemoryServer`.
//!
//! # What is guaranteed, and what is not
//!
//! A claim is a lease on whatever item the server picks, with the same promise: until
//! [`Claim::valid_for`] is over, no other worker has the item, unless you [remove](Claims::remove)
//! it and add it again. An item is handed out until a worker completes it or its attempts are used
//! up. So the work may be done twice, for example if a worker crashes before it says that it is
//! done. If that would do harm, let the protected resource check [`Claim::fencing_token`].
//!
//! # How it works
//!
//! ```text
//!   Claim ── Lease ── LeaseMachine       decides when the item is held, as for any lease
//!              │
//!            Queue                       acquire: claim the next item    extend: prolong
//!              │                         delete: complete or give back
//!           scripts                      on the server of the manager
//! ```

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod add;
mod all_items;
mod claim;
mod claims;
mod error;
mod inspect;
mod item;
mod keys;
mod model;
mod queue;
mod scripts;
mod status;
mod time;
mod tokens;
mod wait;

pub use add::Added;
pub use claim::Claim;
pub use claims::Claims;
pub use error::Error;
pub use item::{Item, MAX_PAYLOAD};
pub use redlock_driver::Runtime;
#[doc(hidden)]
pub use scripts::SCRIPTS;
pub use status::{Counts, Status};

/// Compiles the program in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
