//! Tests of finding a holder, ending its lease, and handing a lease on.

mod deployments;
mod labels;
mod list;
mod release;
mod tickets;
mod unknown_endpoint;
