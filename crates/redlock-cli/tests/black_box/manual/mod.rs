//! Tests that take their commands or their expectations from the documentation.

mod features;
mod guide;
mod readmes;
