//! Checks that a handle does not go on with a lease that another one has had in between.
//!
//! A client that is cut off during a restart cannot know that. But its lease must not be renewed or extended, and must
//! end once the client has reached all servers again.

use redlock_core::Event;

use crate::clock::MS;
use crate::system::participants::Participants;
use crate::system::per_handle::PerHandle;
use crate::violation::InvariantViolation;

/// The time for a round that began before the client connected, and for the check and the restore that follow it.
const TIME_TO_CHECK: u64 = 1_000 * MS;

#[derive(Debug, Default)]
pub(super) struct Continuity {
    /// For each handle, the other one that has acquired the resource during its lease.
    intruders: PerHandle<Option<usize>>,
}

impl Continuity {
    pub(super) fn reset(&mut self, handle: usize) {
        self.intruders.reset(handle);
    }

    pub(super) fn event(
        &mut self,
        participants: &Participants,
        handle: usize,
        event: &Event,
    ) -> Result<(), InvariantViolation> {
        match event {
            Event::Acquired { .. } => {
                let rivals = participants.rivals(handle);
                for holder in rivals.filter(|rival| participants.is_held(*rival)) {
                    self.intruders[holder] = Some(handle);
                }
                self.intruders[handle] = None;
                Ok(())
            }
            Event::Renewed { .. } | Event::Extended { .. } => self.check(participants, handle),
            _ => Ok(()),
        }
    }

    /// Checks a handle whose client has probed its servers.
    pub(super) fn probed(
        &self,
        participants: &Participants,
        handle: usize,
    ) -> Result<(), InvariantViolation> {
        if participants.is_held(handle) && has_checked_all(participants, handle) {
            return self.check(participants, handle);
        }
        Ok(())
    }

    fn check(&self, participants: &Participants, handle: usize) -> Result<(), InvariantViolation> {
        let Some(intruder) = self.intruders[handle] else {
            return Ok(());
        };
        let what = format!(
            "{} goes on holding {}, which {} has had",
            participants.name(handle),
            participants.key_names(handle),
            participants.name(intruder)
        );
        Err(InvariantViolation::new("continuity", what))
    }
}

/// Returns whether the handle has had the time to check and restore its keys on the current run of each server.
pub(super) fn has_checked_all(participants: &Participants, handle: usize) -> bool {
    let client = &participants.clients[participants.handles[handle].client];
    let mut connections = client.connections.iter().zip(&participants.servers);
    connections.all(|(connection, server)| {
        let since = connection.connected_since(server);
        since.is_some_and(|since| since + TIME_TO_CHECK <= participants.now)
    })
}
