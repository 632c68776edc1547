//! A Redis Cluster as one node: a map of slots over one managed node for each primary.
//!
//! ```text
//!   request ─▶ ClusterConnection ─slot─▶ ManagedConnection ─▶ primary
//!                  ▲       ▲                   │
//!      monitor ────┘       └── MOVED, ASK ─────┘
//! ```
//!
//! Whether a request leaves its primary is a rule of that primary's machine: see
//! `redis/rules/shard.rs`.

pub(super) mod contact;
mod health;
mod members;
mod monitor_task;
mod queries;
mod router;
mod shards;

pub(crate) use self::health::ClusterHealth;
pub(crate) use self::members::Members;
pub(crate) use self::router::ClusterConnection;
