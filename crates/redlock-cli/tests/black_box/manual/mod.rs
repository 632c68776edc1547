//! Tests that take their commands or their expectations from the documentation.

mod features;
// The recipes are for Linux, and their tests use GNU tools.
#[cfg(target_os = "linux")]
mod guide;
mod help;
mod readmes;
