//! Tests of faults while the command runs.

mod broken_connections;
mod changed_password;
mod defaults;
mod expiry;
mod frozen;
mod killed;
mod limits;
mod lost_lease;
mod maintenance;
mod node_changes;
mod restart;
mod scheduled_job;
mod slow;
