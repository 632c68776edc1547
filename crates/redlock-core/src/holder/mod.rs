//! Says who holds a lease: what its key stores, and what the keys of all nodes mean together.

mod value;
mod verdict;

pub(crate) use value::check_label;
pub use value::{HolderInfo, StoredValue};
pub use verdict::{KeyReading, Verdict};
