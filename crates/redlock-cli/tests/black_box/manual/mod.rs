//! Tests that take their commands or their expectations from the documentation.

mod features;
mod readmes;
