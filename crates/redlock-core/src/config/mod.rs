//! Contains the settings of a lease. They are checked once, when they are built.

mod builder;
mod drift;
mod error;
mod settings;
mod ttl;

pub use builder::ConfigBuilder;
pub use drift::DriftFactor;
pub use error::ConfigError;
pub use settings::{Config, Renewal, Store};
pub use ttl::Ttl;
