//! The plots of `docs/performance.md`.

pub(crate) mod cycles;
pub(crate) mod svg;
pub(crate) mod waiting;
