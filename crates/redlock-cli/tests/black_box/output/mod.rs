//! Tests of messages, manual pages and completions.

mod manual;
mod messages;
mod pasted;
mod secrets;
