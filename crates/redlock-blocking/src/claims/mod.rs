//! Queues whose items are leased to one worker at a time. Needs the feature `claims`.
//!
//! [`Claims`] is the queue, and a [`Claim`] is an item that a worker has.
//!
//! ```
//! use redlock_blocking::claims::Claims;
//! use redlock_blocking::{BackgroundThread, Config, Manager, MemoryServer};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let config = Config::builder().operation_timeout(std::time::Duration::from_secs(20)).build()?;
//! let manager = Manager::single(MemoryServer::new(BackgroundThread::default()), config)?;
//! let mails = Claims::new(&manager, "mails")?;
//! mails.add("welcome-7", "ann@example.com")?;
//!
//! while let Some(claim) = mails.try_claim()? {
//!     claim.check()?; // between the steps of the work; the claim is renewed in the background
//!     claim.complete()?;
//! }
//! assert_eq!(mails.counts()?.completed, 1);
//! # Ok(())
//! # }
//! ```

mod claim;
mod queue;

pub use redlock_claims::{Added, Counts, Error, Item, MAX_PAYLOAD, Status};

pub use self::claim::Claim;
pub use self::queue::Claims;
