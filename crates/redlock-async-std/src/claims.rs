//! Queues whose items are leased to one worker at a time: [`redlock_claims`] on async-std. Needs the feature `claims`.

pub use redlock_claims::{Added, Counts, Error, Item, MAX_PAYLOAD, Status};

use crate::runtime::AsyncStd;

/// A queue, on async-std. [`redlock_claims::Claims`] describes its methods.
pub type Claims = redlock_claims::Claims<AsyncStd>;

/// An item that a worker has, on async-std. [`redlock_claims::Claim`] describes its methods.
pub type Claim = redlock_claims::Claim<AsyncStd>;
