//! Keeps the requests that are on one connection, and finds the reply to each. Does no I/O.

mod connection;
mod entry;
mod joined_deletes;
mod replicas;
mod silence;
mod size;

pub(super) use self::connection::{Batch, BatchId, CallResult, Mode, Pipeline};
pub(super) use self::entry::{Answer, Delivery, Entry, Repeat};
pub(super) use self::silence::Liveness;
pub(super) use self::size::LARGEST_BATCH;
