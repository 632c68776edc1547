//! The other client, whose acquire is a single step.

use redlock_core::{Fault, LeaseMachine, Output, Patience, Problem, Token};

use super::server::Server;
use super::setup::{Sabotage, Setup, instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Rival {
    Waiting,
    Holding(Token),
    Done,
}

/// Makes one attempt at all servers. Returns the machine if it has got the lease.
pub(super) fn acquire(setup: &Setup, now: u8, servers: &mut [Server]) -> Option<LeaseMachine> {
    let mut machine = setup.machine(1, now);
    machine
        .acquire(instant(now), Patience::Attempts(1))
        .unwrap();

    loop {
        let command = match machine.poll_output() {
            Output::Send(command) => command,
            Output::Event(_) => continue,
            Output::Wait(_) => return machine.is_held(instant(now)).then_some(machine),
        };

        let server = &mut servers[command.node.index()];
        let is_starting = server.rival_guard.mark_at().is_some();
        let is_kept_back = is_starting && command.intent.acquires();
        let result = if is_kept_back && setup.sabotage != Sabotage::NoGuard {
            Err(Fault::NotExecuted(Problem::Starting.cause()))
        } else {
            Ok(server.execute(now, &command, &machine.extras(&command), None))
        };
        machine.handle_reply(instant(now), command.id, result);
    }
}
