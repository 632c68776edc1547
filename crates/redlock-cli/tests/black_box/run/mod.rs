//! Tests of `redlock run`: exit codes, what the command gets, and how long it takes.

mod at_least;
mod contention;
mod environment;
mod exit_codes;
mod round_trips;
mod several_resources;
mod startup;
mod wait;
