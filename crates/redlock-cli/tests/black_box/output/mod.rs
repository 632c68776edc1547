//! Tests of messages, manual pages and completions.

mod causes;
mod deployments;
mod manual;
mod messages;
mod pasted;
mod secrets;
mod server_configuration;
