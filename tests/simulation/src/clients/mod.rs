//! Uses the library as programs do.

pub(crate) mod caller;
mod held;
mod holder;
pub(crate) mod recovery;
