//! Tests that a service runs under `redlock` as it does without it.

mod cost;
mod inheritance;
mod real_programs;
mod scripts;
mod shortage;
mod stand_ins;
