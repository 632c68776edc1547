//! The certificates of a TLS connection.

mod names;

pub(super) use names::{OtherNames, is_for_another_name};
