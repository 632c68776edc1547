//! Carries out the commands of leases on their keys.

mod extensions;
mod releases;
mod steps;
pub(crate) mod transaction;

pub(crate) use self::extensions::Extensions;
pub(crate) use self::releases::{CleanUp, REPEAT_FOR, Release, Releases, RunningAcquire};
pub(crate) use self::steps::{Acquired, Keys};
