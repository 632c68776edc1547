//! The process of `redlock run` itself: its signals, its terminal and its children.

pub(super) mod interrupt;
pub(super) mod signals;
pub(super) mod terminal;
pub(super) mod zombies;
