//! Writes releases on the connection of a runtime that has stopped.
//!
//! A runtime drops its tasks in any order, and its threads end later still. Without this, a program
//! that returns from `main` would leave the keys of the leases that are dropped after the node's
//! task.

use redlock_core::Instant;

use crate::redis::codec::{Capabilities, PackedPipeline, SyntaxNegotiation};
use crate::redis::socket::Connection;
use crate::request::Request;

/// The connection that a node's task had when it was dropped. Its replies are not read.
pub(super) struct LastConnection<C> {
    connection: C,
    capabilities: Capabilities,
}

impl<C: Connection> LastConnection<C> {
    pub(super) fn new(connection: C, capabilities: &Capabilities) -> Self {
        Self {
            connection,
            // This forgets the digests of scripts, because `NOSCRIPT` would go unnoticed.
            capabilities: capabilities.for_next_connection(),
        }
    }

    /// Writes a release, if the connection takes it at once.
    pub(super) fn write(&self, now: Instant, release: &Request) {
        let release = release.to_release_at(now);
        let mut commands = PackedPipeline::default();
        SyntaxNegotiation::new(&self.capabilities, &release).pack(&release, &mut commands);

        self.connection.write_without_runtime(commands);
    }
}
