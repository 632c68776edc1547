//! Tools that several workloads measure with: servers, runtimes, clocks and statistics.

pub(crate) mod command_count;
pub(crate) mod comparison;
pub(crate) mod cpu_latency;
pub(crate) mod cpu_time;
pub(crate) mod figures;
pub(crate) mod memory;
pub(crate) mod monotonic;
pub(crate) mod open_files;
pub(crate) mod runtime;
pub(crate) mod servers;
pub(crate) mod size;
pub(crate) mod statistics;
