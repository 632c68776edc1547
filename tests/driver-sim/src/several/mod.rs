//! Fixed scenarios for progress with several resources, and with more callers than the seeds have.

mod lock_all;
mod lock_any;
mod locks;
mod pool_line;
pub(crate) mod setup;
mod waiters;
