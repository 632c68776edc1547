//! Remembers what each attempt of a lease with a label has stored behind its token.

use std::collections::VecDeque;
use std::sync::Arc;

use redlock_core::{CommandId, HolderInfo, Token};

use super::inner::InFlight;
use crate::request::{Request, Role};
use crate::runtime::Runtime;

/// The attempts that may send further commands, oldest first.
///
/// Each attempt stores the time of its own start, and a delete compares the whole value. So the delete that follows a late
/// reply needs the time of its attempt, even if others have begun since.
pub(super) struct Labels {
    holder: HolderInfo,
    attempts: VecDeque<LabelledAttempt>,
}

struct LabelledAttempt {
    token: Option<Token>,
    holder: Arc<HolderInfo>,
    last_command: CommandId,
}

impl Labels {
    pub(super) fn new(runtime: &impl Runtime, label: &Arc<str>) -> Box<Self> {
        let (host, pid) = runtime.host_and_pid();
        let holder = HolderInfo {
            since_millis: 0,
            pid,
            host,
            label: Arc::clone(label),
        };
        Box::new(Self {
            holder,
            attempts: VecDeque::new(),
        })
    }

    /// Gives a request the holder of its attempt.
    pub(super) fn apply(&mut self, runtime: &impl Runtime, request: &mut Request) {
        if let Some(attempt) = self
            .attempts
            .iter_mut()
            .rfind(|attempt| attempt.token == request.token)
        {
            attempt.last_command = request.id;
            request.set_holder(Some(Arc::clone(&attempt.holder)));
        } else if request.role == Role::Acquire {
            let since_millis = runtime.wall_clock_micros() / 1_000;
            let holder = Arc::new(HolderInfo {
                since_millis,
                ..self.holder.clone()
            });
            request.set_holder(Some(Arc::clone(&holder)));
            self.attempts.push_back(LabelledAttempt {
                token: request.token,
                holder,
                last_command: request.id,
            });
        }
    }

    /// Forgets the earlier attempts that can get no more replies. The machine must have no commands left to send.
    pub(super) fn forget_answered(&mut self, in_flight: &[InFlight]) {
        while self.attempts.len() > 1
            && let Some(oldest) = self.attempts.front()
            && (self.attempts.len() > MOST_ATTEMPTS
                || in_flight
                    .iter()
                    .all(|command| command.id.get() > oldest.last_command.get()))
        {
            self.attempts.pop_front();
        }
    }
}

/// Bounds the memory if a reply never comes. A key that an older attempt has left expires with its ttl.
const MOST_ATTEMPTS: usize = 1_024;
