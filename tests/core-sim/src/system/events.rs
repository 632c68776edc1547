//! The messages between clients and servers, and the queue of simulated events.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use redlock_core::{
    Command, CommandExtras, CommandId, DelayedRelease, Fault, Instant, Intent, NodeId, Override,
    Reply,
};

/// An event of the simulation. The engine handles the events in order of time.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// A request arrives at its server.
    RequestArrives(Box<Request>),
    /// A reply arrives at its client.
    ReplyArrives(Box<ReplyMessage>),
    /// A hint arrives at its client.
    HintArrives(Hint),
    /// A watched key expires, unless it was changed meanwhile.
    KeyExpires(Hint),
    /// The timer of a handle fires.
    TimerFires(usize),
    /// The user of a handle acts.
    UserActs(usize),
    /// The attempt of a handle is admitted, if one waits.
    Admitted(usize),
    /// A client probes its servers, and connects to those that have restarted.
    Probe(usize),
    /// The next fault starts.
    FaultStarts,
    /// The healing phase starts: there are no more faults.
    HealingStarts,
    /// A fault ends.
    FaultEnds(FaultEnd),
}

/// Names the server or client that recovers, and the fault that ends. If another fault has begun there meanwhile, the
/// ids differ and nothing happens.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FaultEnd {
    Server { server: usize, fault_id: u64 },
    Client { client: usize, fault_id: u64 },
}

/// A command in flight.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) handle: usize,
    /// Counts the restarts of the process that the handle belongs to.
    pub(crate) incarnation: u32,
    pub(crate) server: usize,
    pub(crate) command: Command,
    /// The number that the command proposes to the fencing counter.
    pub(crate) extras: CommandExtras,
    pub(crate) delayed_release: Option<DelayedRelease>,
    pub(crate) overridden: Option<Override>,
    /// The time of the machine when it sent the command.
    pub(crate) sent_at: Instant,
    /// The true time at that moment.
    pub(crate) sent: u64,
    /// `false` if the reply is certain to get lost.
    pub(crate) gets_reply: bool,
    /// The run of the server that the connection was made to. `None` if clients have no restart guard.
    pub(crate) server_run: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct ReplyMessage {
    pub(crate) handle: usize,
    pub(crate) incarnation: u32,
    pub(crate) id: CommandId,
    pub(crate) node: NodeId,
    pub(crate) sent_at: Instant,
    /// The command was an acquire.
    pub(crate) is_acquire: bool,
    /// The command was not a delete.
    pub(crate) is_vote: bool,
    pub(crate) is_restore: bool,
    /// The server had the mark of the guard after the command.
    pub(crate) is_marked: bool,
    pub(crate) result: Result<Reply, Fault>,
}

/// Tells a handle that its key may be gone at a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hint {
    pub(crate) handle: usize,
    pub(crate) incarnation: u32,
    pub(crate) node: NodeId,
}

/// A message to a client.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    Reply(ReplyMessage),
    Hint(Hint),
}

impl From<ReplyMessage> for Message {
    fn from(reply: ReplyMessage) -> Self {
        Self::Reply(reply)
    }
}

impl From<Hint> for Message {
    fn from(hint: Hint) -> Self {
        Self::Hint(hint)
    }
}

impl ReplyMessage {
    pub(crate) fn new(request: &Request, result: Result<Reply, Fault>) -> Self {
        Self {
            handle: request.handle,
            incarnation: request.incarnation,
            id: request.command.id,
            node: request.command.node,
            sent_at: request.sent_at,
            is_acquire: request.command.intent.acquires(),
            is_vote: !matches!(request.command.intent, Intent::CompareAndDelete { .. }),
            is_restore: matches!(request.overridden, Some(Override::Restore(_))),
            is_marked: false,
            result,
        }
    }
}

/// The scheduled events, in order of time.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    scheduled: BinaryHeap<Reverse<ScheduledEvent>>,
    added: u64,
}

#[derive(Debug)]
struct ScheduledEvent {
    at: u64,
    /// Orders events of the same time: first in, first out.
    number: u64,
    event: SimEvent,
}

impl EventQueue {
    pub(crate) fn add(&mut self, at: u64, event: SimEvent) {
        self.scheduled.push(Reverse(ScheduledEvent {
            at,
            number: self.added,
            event,
        }));
        self.added += 1;
    }

    pub(crate) fn next(&mut self) -> Option<(u64, SimEvent)> {
        self.scheduled
            .pop()
            .map(|Reverse(entry)| (entry.at, entry.event))
    }
}

impl ScheduledEvent {
    const fn order(&self) -> (u64, u64) {
        (self.at, self.number)
    }
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        self.order() == other.order()
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order().cmp(&other.order())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_events_come_in_the_order_of_scheduling() {
        let mut events = EventQueue::default();
        for (at, handle) in [(5, 0), (3, 1), (5, 2), (3, 3)] {
            events.add(at, SimEvent::TimerFires(handle));
        }
        let order: Vec<_> = std::iter::from_fn(|| match events.next()? {
            (at, SimEvent::TimerFires(handle)) => Some((at, handle)),
            _ => None,
        })
        .collect();
        assert_eq!(order, [(3, 1), (3, 3), (5, 0), (5, 2)]);
    }
}
