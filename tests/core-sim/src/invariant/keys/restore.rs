//! Checks that restarts cost no lease and leave no key, if each client reaches the server within the guard.

use redlock_core::{Event, LossReason};

use crate::system::participants::Participants;
use crate::system::server::ServerState;
use crate::violation::InvariantViolation;

pub(crate) fn check_kept(
    participants: &Participants,
    handle: usize,
    event: &Event,
) -> Result<(), InvariantViolation> {
    let Event::Lost {
        reason: LossReason::Refused,
    } = event
    else {
        return Ok(());
    };
    let what = format!("a restart has cost {} its lease", participants.name(handle));
    Err(InvariantViolation::new("kept", what))
}

/// Checks a machine at rest. A delete fails only if the server has restarted, so no key may remain even then.
pub(crate) fn check_no_key(
    participants: &Participants,
    handle: usize,
) -> Result<(), InvariantViolation> {
    let token = participants.handles[handle].machine.token();
    for (number, server) in participants.servers.iter().enumerate() {
        if server.state == ServerState::Up && participants.has_any(server, handle, token) {
            let name = participants.name(handle);
            let what = format!("{name} is at rest, but left its key at server {number}");
            return Err(InvariantViolation::new("leftover", what));
        }
    }
    Ok(())
}
