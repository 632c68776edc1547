//! Tests of the library and the program on a primary whose replicas are late, hidden or cut off.
//!
//! The servers have their default timeouts. The clients have them only in the long form, because a
//! busy machine exceeds the default of 500 ms for a reply.

mod hidden;
mod late;
mod partition;
mod support;
