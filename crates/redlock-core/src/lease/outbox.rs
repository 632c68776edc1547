//! Numbers the commands, and queues commands and events for the driver.
//!
//! A command to all nodes is one entry. The single commands are built when the driver takes them.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;

use crate::command::{Command, Intent, Kind};
use crate::config::Ttl;
use crate::error::{LossReason, ReleaseOutcome};
use crate::id::{CommandId, NodeId};
use crate::lease::{Event, Output};
use crate::spec::LeaseSpec;
use crate::time::Instant;
use crate::token::{FencingToken, Token};

/// How many entries one request or input usually adds: an event, and the commands that follow it.
/// Failures add more, but they allocate a report as well.
const TYPICAL_LEN: usize = 2;

/// The queue between the machine and the driver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Outbox {
    queue: VecDeque<Entry>,
    next_id: u64,
    /// How many commands are numbered but not taken yet. They have the highest numbers.
    queued_commands: u64,
}

/// The same command to several consecutive nodes, or to one.
///
/// Without its padding, it leaves a byte for the tag of an [`Entry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(Rust, packed)]
pub(super) struct Broadcast {
    pub(super) deadline: Instant,
    /// The ttl of the keys. A delete ignores it.
    pub(super) ttl: Ttl,
    /// The attempt whose token is used.
    pub(super) attempt: u32,
    pub(super) kind: Kind,
    /// The next node.
    pub(super) next: u8,
    /// The node after the last one.
    pub(super) end: u8,
}

impl Broadcast {
    /// Returns the same command for this node alone.
    pub(super) const fn only_to(mut self, node: NodeId) -> Self {
        self.next = node.number();
        self.end = node.number().saturating_add(1);
        self
    }
}

/// A queued command or event. Kept small, because every machine has room for several.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Entry {
    Broadcast(Broadcast),
    Acquired {
        valid_until: Instant,
        fencing: Option<FencingToken>,
        attempt: u32,
    },
    Extended(Instant),
    Renewed(Instant),
    Lost(LossReason),
    Released(ReleaseOutcome),
    /// Boxed because failures are rare and allocate a report anyway.
    Boxed(Box<Event>),
}

impl Outbox {
    pub(super) fn new() -> Self {
        Self {
            queue: VecDeque::with_capacity(TYPICAL_LEN),
            next_id: 0,
            queued_commands: 0,
        }
    }

    /// Queues a command to each node of the broadcast. Returns the id of the first; the others
    /// follow in order.
    pub(super) fn push_commands(&mut self, broadcast: Broadcast) -> CommandId {
        let id = CommandId::new(self.next_id);
        let count = u64::from(broadcast.end.saturating_sub(broadcast.next));
        // No machine sends 2^64 commands.
        self.next_id = self.next_id.wrapping_add(count);
        self.queued_commands = self.queued_commands.wrapping_add(count);
        self.queue.push_back(Entry::Broadcast(broadcast));
        id
    }

    /// Queues an event. Large and rare events are boxed, which keeps the entries small.
    #[inline]
    pub(super) fn push_event(&mut self, event: Event) {
        self.queue.push_back(match event {
            Event::Acquired {
                valid_until,
                fencing,
                attempt,
            } => Entry::Acquired {
                valid_until,
                fencing,
                attempt,
            },
            Event::Extended { valid_until } => Entry::Extended(valid_until),
            Event::Renewed { valid_until } => Entry::Renewed(valid_until),
            Event::Lost { reason } => Entry::Lost(reason),
            Event::Released(outcome) => Entry::Released(outcome),
            Event::AcquireFailed(_)
            | Event::AttemptFailed { .. }
            | Event::ExtendFailed(_)
            | Event::RenewFailed { .. }
            | Event::ReleaseFailed(_)
            | Event::HandedOver
            | Event::LostAtRelease => Entry::Boxed(Box::new(event)),
        });
    }

    /// Removes the oldest command or event. Commands are built for a lease on `spec`, with tokens
    /// derived from `base`.
    #[inline]
    pub(super) fn pop(&mut self, spec: &LeaseSpec, base: Token) -> Option<Output> {
        // A broadcast yields one command for each node in `next..end`, and stays until the last.
        if let Some(Entry::Broadcast(broadcast)) = self.queue.front_mut() {
            let token = base.for_attempt(broadcast.attempt);
            let command = Command {
                // The queued commands have the highest ids, and this is the oldest of them.
                id: CommandId::new(self.next_id.wrapping_sub(self.queued_commands)),
                node: NodeId::new(broadcast.next),
                deadline: broadcast.deadline,
                key: Arc::clone(spec.resource()),
                intent: intent(spec, broadcast.kind, token, broadcast.ttl),
            };

            broadcast.next = broadcast.next.saturating_add(1);
            self.queued_commands = self.queued_commands.wrapping_sub(1);
            if broadcast.next >= broadcast.end {
                self.queue.pop_front();
            }
            return Some(Output::Send(command));
        }

        Some(Output::Event(match self.queue.pop_front()? {
            Entry::Acquired {
                valid_until,
                fencing,
                attempt,
            } => Event::Acquired {
                valid_until,
                fencing,
                attempt,
            },
            Entry::Extended(valid_until) => Event::Extended { valid_until },
            Entry::Renewed(valid_until) => Event::Renewed { valid_until },
            Entry::Lost(reason) => Event::Lost { reason },
            Entry::Released(outcome) => Event::Released(outcome),
            Entry::Boxed(event) => *event,
            // Not reached: a broadcast at the front is handled above.
            Entry::Broadcast(_) => return None,
        }))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns how many commands and events are queued.
    pub(super) fn len(&self) -> usize {
        let outputs = |entry: &Entry| match entry {
            Entry::Broadcast(it) => usize::from(it.end.saturating_sub(it.next)),
            _ => 1,
        };
        self.queue.iter().map(outputs).sum()
    }

    /// Returns the next command's number. All lower numbers have been used.
    pub(super) const fn next_id(&self) -> u64 {
        self.next_id
    }
}

fn intent(spec: &LeaseSpec, kind: Kind, token: Token, ttl: Ttl) -> Intent {
    match (kind, spec.fencing_key()) {
        (Kind::FencedAcquire, Some(fence)) => Intent::FencedAcquire {
            fence: Arc::clone(fence),
            token,
            ttl,
        },
        (Kind::SetNxPx | Kind::FencedAcquire, _) => Intent::SetNxPx { token, ttl },
        (Kind::CompareAndDelete, _) => Intent::CompareAndDelete { token },
        (Kind::CompareAndPexpire, _) => Intent::CompareAndPexpire { token, ttl },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn entry_is_at_most_32_bytes() {
        assert!(size_of::<Entry>() <= 32);
    }

    #[test]
    fn commands_are_numbered_and_taken_in_the_order_of_the_queue() {
        let spec =
            LeaseSpec::new("lock", ["a", "b", "c"].map(Into::into), Config::default()).unwrap();
        let base = Token::from_bytes([7; Token::LEN]);
        let deadline = Instant::EPOCH;
        let ttl = spec.config().ttl();
        let acquire = Broadcast {
            deadline,
            ttl,
            attempt: 1,
            kind: Kind::SetNxPx,
            next: 0,
            end: 3,
        };
        let mut outbox = Outbox::new();
        assert_eq!(outbox.push_commands(acquire), CommandId::new(0));
        outbox.push_event(Event::Extended {
            valid_until: deadline,
        });
        let delete = Broadcast {
            kind: Kind::CompareAndDelete,
            attempt: 2,
            next: 2,
            ..acquire
        };
        assert_eq!(outbox.push_commands(delete), CommandId::new(3));
        assert_eq!((outbox.len(), outbox.next_id()), (5, 4));
        for (id, node) in [(0, 0), (1, 1), (2, 2), (3, 2)] {
            if id == 3 {
                let event = outbox.pop(&spec, base);
                assert_eq!(
                    event,
                    Some(Output::Event(Event::Extended {
                        valid_until: deadline
                    }))
                );
            }
            let Some(Output::Send(command)) = outbox.pop(&spec, base) else {
                panic!("no command")
            };
            assert_eq!(
                (command.id, command.node),
                (CommandId::new(id), NodeId::new(node))
            );
            assert_eq!(
                command.intent.token(),
                base.for_attempt(if id == 3 { 2 } else { 1 })
            );
            assert_eq!(command.intent.acquires(), id != 3);
        }
        assert_eq!((outbox.pop(&spec, base), outbox.is_empty()), (None, true));
    }
}
