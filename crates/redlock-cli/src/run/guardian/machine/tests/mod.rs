//! Tests of the machine.

mod host;
mod random;
mod rules;
