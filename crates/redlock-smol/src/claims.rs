//! Queues whose items are leased to one worker at a time: [`redlock_claims`] on smol. Needs the feature `claims`.

pub use redlock_claims::{Added, Counts, Error, Item, MAX_PAYLOAD, Status};

use crate::runtime::Smol;

/// A queue, on smol. [`redlock_claims::Claims`] describes its methods.
pub type Claims = redlock_claims::Claims<Smol>;

/// An item that a worker has, on smol. [`redlock_claims::Claim`] describes its methods.
pub type Claim = redlock_claims::Claim<Smol>;
