//! The plots of `docs/internals/benchmarks.md`.

pub(crate) mod cycles;
pub(crate) mod svg;
pub(crate) mod waiting;
