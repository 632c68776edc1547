//! Fixed scenarios for callers that wait: what they cost, how soon they are served, and whom they hold up.

mod bystander;
mod line;
mod names;
mod shares;
pub(crate) mod slow_node;
mod standby;
