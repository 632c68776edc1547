//! Tests the whole library through its public API: real managers in paused time, on simulated connections. One seed
//! decides a run. See `docs/internals/library-simulation.md`.

#![cfg(test)]

mod checks;
mod choices;
mod clients;
mod cluster;
mod coverage;
mod defaults;
mod exemptions;
mod fleet;
mod logs;
mod overload;
mod queue;
mod restart;
mod run;
mod scenario;
mod seeds;
mod sentinel;
mod several;
mod slow;
mod steady;
mod waiting;
mod world;
