//! Keeps a panic of the user's subscriber from the code that logs.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Calls a function that logs, and catches a panic of the subscriber. `println!` panics on a closed
/// pipe, for example. The panic would leave a caller without its result, or a lease without its
/// next deadline.
#[inline]
pub(crate) fn catching_panic(log: impl FnOnce()) {
    _ = catch_unwind(AssertUnwindSafe(log));
}
