//! Tests of the library and the program on a primary whose replicas are late, hidden, cut off or
//! promoted, and on one that crashes.
//!
//! The servers have their default timeouts. The clients have them only in the long form, because a
//! busy machine exceeds the default of 500 ms for a reply.

mod crashes;
mod followers;
mod haproxy;
mod hidden;
mod late;
mod old_primary;
mod partition;
mod planned;
mod protections;
mod roles;
mod routine;
mod support;
