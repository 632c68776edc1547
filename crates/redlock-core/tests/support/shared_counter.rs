//! Clients that acquire free resources at a steady rate, with one fencing counter on three nodes.
//!
//! With the second step, each acquire must succeed in two round trips. Without it some must fail, or the case would
//! show nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use redlock_core::{
    Cause, CauseKind, Command, CommandExtras, CommandId, Config, Event, Fault, Instant,
    LeaseMachine, LeaseSpec, MemoryNode, MemoryScript, Output, Patience, Reply, Token,
};

#[test]
fn distant_client_beside_a_near_one() {
    check(&[(200, [0, 0, 0]), (10, [1, 15, 35])], Trouble::None);
    check(&[(500, [0, 0, 0]), (10, [1, 5, 10])], Trouble::None);
}

#[test]
fn three_zones_with_a_node_down() {
    check(
        &[(300, [0, 1, 1]), (300, [1, 0, 1]), (300, [1, 1, 0])],
        Trouble::NodeDown,
    );
}

#[test]
fn counters_that_are_ahead_and_differ() {
    check(&[(500, [2, 2, 2])], Trouble::CountersAhead);
}

/// Acquires a second, and the milliseconds to each node.
type Client = (u64, [u64; 3]);

#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    None,
    NodeDown,
    /// The counters are an hour ahead of the clock, and after half a second two nodes miss one and two acquires.
    CountersAhead,
}

fn check(clients: &[Client], trouble: Trouble) {
    assert_eq!(failures(clients, trouble, true), 0);
    assert!(failures(clients, trouble, false) > 0);
}

enum Step {
    Acquire,
    Execute(Command, CommandExtras, MemoryScript),
    Reply(CommandId, Result<Reply, Fault>),
}

/// Runs the clients for two seconds, with one attempt for each acquire. Times are in microseconds.
fn failures(clients: &[Client], trouble: Trouble, is_shared: bool) -> usize {
    let mut nodes = [(); 3].map(|()| {
        let mut node = MemoryNode::new();
        if trouble == Trouble::CountersAhead {
            node.set(Instant::EPOCH, "fence", "3600000000", None);
        }
        node
    });
    let (mut leases, mut steps, mut failed, mut acquired) = (Vec::new(), BTreeMap::new(), 0, 0);
    for (rate, distances) in clients {
        for number in 0..2 * rate {
            let (lease, interval) = (leases.len(), 1_000_000 / rate);
            let begun = number * interval + (lease as u64).pow(2) * 7_919 % interval;
            steps.insert((begun, lease, 0), Step::Acquire);
            leases.push((
                machine(lease, is_shared),
                begun,
                distances.map(|millis| millis * 1_000 + 50),
            ));
        }
    }
    while let Some(((at, lease, id), step)) = steps.pop_first() {
        let (machine, begun, distances) = &mut leases[lease];
        let now = Instant::from_epoch(Duration::from_micros(at));
        match step {
            Step::Acquire => {
                machine.set_wall_clock(now, at);
                machine.acquire(now, Patience::Attempts(1)).unwrap();
            }
            Step::Execute(command, extras, script) => {
                let (node, key, intent) = (command.node.index(), &command.key, &command.intent);
                let is_down = match trouble {
                    Trouble::None => false,
                    Trouble::NodeDown => node == 2,
                    Trouble::CountersAhead => {
                        [(250, 1), (251, 2), (252, 2)].contains(&(lease, node))
                    }
                };
                let reply = if is_down {
                    Err(Fault::NotExecuted(Cause::new(CauseKind::Unreachable)))
                } else {
                    Ok(nodes[node].execute_script(now, key, intent, &extras, &script, None))
                };
                steps.insert(
                    (at + distances[node], lease, id),
                    Step::Reply(command.id, reply),
                );
            }
            Step::Reply(id, reply) => machine.handle_reply(now, id, reply),
        }
        loop {
            match machine.poll_output() {
                Output::Send(command) => {
                    let key = (
                        at + distances[command.node.index()],
                        lease,
                        command.id.get(),
                    );
                    let (extras, script) = (
                        machine.extras(&command),
                        MemoryScript::of(machine.override_of(&command), None),
                    );
                    steps.insert(key, Step::Execute(command, extras, script));
                }
                Output::Event(Event::Acquired { .. }) => {
                    assert!(!is_shared || at - *begun <= 4 * distances[0].max(distances[1]));
                    acquired += 1;
                }
                Output::Event(event) => {
                    failed += usize::from(matches!(event, Event::AcquireFailed(_)));
                }
                Output::Wait(_) => break,
            }
        }
    }
    assert_eq!(acquired + failed, leases.len());
    failed
}

fn machine(lease: usize, is_shared: bool) -> LeaseMachine {
    let spec = LeaseSpec::new(
        lease.to_string(),
        ["a", "b", "c"].map(Into::into),
        Config::default(),
    )
    .unwrap();
    let spec = spec.with_fencing("fence").unwrap();
    LeaseMachine::new(
        if is_shared {
            spec.with_shared_counter()
        } else {
            spec
        },
        Token::from_bytes([7; 20]),
        0,
    )
}
