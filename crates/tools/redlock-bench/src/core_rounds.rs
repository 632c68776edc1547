//! Runs the machine of one lease on 5 nodes that grant every request.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{
    CommandId, Config, Event, Instant, Intent, LeaseMachine, LeaseSpec, Output, Patience,
    ReleaseOutcome, Reply, Token,
};

use crate::failure::Failure;

/// The first argument of the process whose instructions are counted.
pub(crate) const ROLE: &str = "core";

const NODES: usize = 5;

/// Acquires and releases as often as the argument says.
pub(crate) fn main(arguments: &[String]) -> Result<(), Failure> {
    let [times] = arguments else {
        return Err("expected the number of cycles".into());
    };

    let mut rounds = Rounds::new(&spec()?);
    for _ in 0..times.parse::<usize>()? {
        rounds.acquire()?;
        rounds.release()?;
    }
    Ok(())
}

fn spec() -> Result<LeaseSpec, Failure> {
    let nodes: Vec<Arc<str>> = (0..NODES)
        .map(|node| format!("node {node}").into())
        .collect();
    Ok(LeaseSpec::new("bench:core", nodes, Config::default())?)
}

/// A machine, and the commands that its nodes have not replied to.
struct Rounds {
    machine: LeaseMachine,
    now: Instant,
    pending: [Option<CommandId>; NODES],
}

impl Rounds {
    fn new(spec: &LeaseSpec) -> Self {
        let machine = LeaseMachine::new(spec.clone(), Token::from_bytes([7; Token::LEN]), 42);
        Self {
            machine,
            now: Instant::EPOCH,
            pending: [None; NODES],
        }
    }

    /// Acquires the lease, and runs until all nodes have replied.
    fn acquire(&mut self) -> Result<(), Failure> {
        self.machine.acquire(self.now, Patience::Attempts(1))?;
        self.run_round(|event| matches!(event, Event::Acquired { .. }))
    }

    fn release(&mut self) -> Result<(), Failure> {
        self.machine.release(self.now)?;
        self.run_round(|event| *event == Event::Released(ReleaseOutcome::Released))
    }

    fn run_round(&mut self, expected: impl Fn(&Event) -> bool) -> Result<(), Failure> {
        let (mut events, mut reply) = (0, Reply::Int(1));
        self.drain(&mut events, &mut reply, &expected);
        for node in 0..NODES {
            let Some(id) = self.pending.get_mut(node).and_then(Option::take) else {
                return Err("a node got no command".into());
            };
            self.now = self.now.saturating_add(Duration::from_micros(10));
            self.machine.handle_reply(self.now, id, Ok(reply.clone()));
            self.drain(&mut events, &mut Reply::Nil, &expected);
        }
        if events == 1 {
            Ok(())
        } else {
            Err(format!("expected 1 event at the end of a round, got {events}").into())
        }
    }

    /// Takes all outputs, as a driver does. Counts the expected events, and chooses the reply to the commands.
    fn drain(&mut self, events: &mut usize, reply: &mut Reply, expected: &impl Fn(&Event) -> bool) {
        loop {
            match self.machine.poll_output() {
                Output::Send(command) => {
                    if matches!(command.intent, Intent::SetNxPx { .. }) {
                        *reply = Reply::Ok;
                    }
                    if let Some(pending) = self.pending.get_mut(command.node.index()) {
                        *pending = Some(command.id);
                    }
                }
                Output::Event(event) => *events += usize::from(expected(&event)),
                Output::Wait(_) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_can_be_repeated_on_one_machine() {
        let mut rounds = Rounds::new(&spec().unwrap());
        for _ in 0..3 {
            rounds.acquire().unwrap();
            rounds.release().unwrap();
            assert!(rounds.machine.is_settled());
        }
        rounds.acquire().unwrap();
        assert!(rounds.acquire().is_err());
    }
}
