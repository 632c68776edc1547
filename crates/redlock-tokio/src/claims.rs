//! Queues whose items are leased to one worker at a time: [`redlock_claims`] on tokio. Needs the feature `claims`.

pub use redlock_claims::{Added, Counts, Error, Item, MAX_PAYLOAD, Status};

use crate::runtime::Tokio;

/// A queue, on tokio. [`redlock_claims::Claims`] describes its methods.
pub type Claims = redlock_claims::Claims<Tokio>;

/// An item that a worker has, on tokio. [`redlock_claims::Claim`] describes its methods.
pub type Claim = redlock_claims::Claim<Tokio>;
