//! Plots of the results, such as that in `docs/internals/benchmarks.md`.

pub(crate) mod cycles;
pub(crate) mod svg;
