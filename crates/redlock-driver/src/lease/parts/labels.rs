//! Remembers what each attempt of a lease with a label has stored behind its token.

use std::collections::VecDeque;
use std::sync::Arc;

use redlock_core::{CommandId, HolderInfo, Token};

use super::commands::LeaseCommands;
use crate::request::{Request, Role};
use crate::runtime::Runtime;

/// The attempts that may send further commands, oldest first.
///
/// Each attempt stores the time of its own start, and a delete compares the whole value. So the
/// delete that follows a late reply needs the time of its attempt, even if others have begun since.
pub(crate) struct Labels {
    holder: HolderInfo,
    attempts: VecDeque<LabelledAttempt>,
}

struct LabelledAttempt {
    token: Option<Token>,
    holder: Arc<HolderInfo>,
    last_command: CommandId,
}

impl Labels {
    pub(crate) fn new(runtime: &impl Runtime, label: &Arc<str>) -> Box<Self> {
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

    /// Gives a request the holder of its attempt. An acquire with a new token begins an attempt.
    pub(crate) fn apply(&mut self, runtime: &impl Runtime, request: &mut Request) {
        let known = self
            .attempts
            .iter_mut()
            .rfind(|it| it.token == request.token);
        if let Some(attempt) = known {
            attempt.last_command = request.id;
            request.set_holder(Some(Arc::clone(&attempt.holder)));
            return;
        }

        if request.role == Role::Acquire {
            let holder = Arc::new(HolderInfo {
                since_millis: runtime.wall_clock_micros() / 1_000,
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

    /// Forgets the earlier attempts that can get no more replies. The machine must have no commands
    /// left to send.
    pub(crate) fn forget_answered(&mut self, commands: &LeaseCommands) {
        while self.attempts.len() > 1
            && let Some(oldest) = self.attempts.front()
        {
            let has_room = self.attempts.len() <= MAX_ATTEMPTS;
            if has_room && commands.awaits_reply_up_to(oldest.last_command) {
                return;
            }
            self.attempts.pop_front();
        }
    }
}

/// Bounds the memory if a reply never comes. A key that an older attempt has left expires with its
/// ttl.
const MAX_ATTEMPTS: usize = 1_024;
