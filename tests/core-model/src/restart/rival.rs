//! The other clients, whose acquires are single steps.

use redlock_core::{Fault, Instant, LeaseMachine, MemoryScript, Output, Patience, Problem, Token};

use super::server::Server;
use super::setup::{Client, Sabotage, Setup};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Rival {
    Waiting,
    Holding(Token),
    Done(Token),
}

impl Rival {
    /// Returns the token with which the rival has got the lease.
    pub(super) const fn token(self) -> Option<Token> {
        match self {
            Self::Waiting => None,
            Self::Holding(token) | Self::Done(token) => Some(token),
        }
    }
}

/// Makes one attempt at all servers. Returns the machine if it has got the lease.
pub(super) fn acquire(
    setup: &Setup,
    client: Client,
    now: Instant,
    servers: &mut [Server],
) -> Option<LeaseMachine> {
    let mut machine = setup.machine(client, now);
    machine.acquire(now, Patience::Attempts(1)).unwrap();

    loop {
        let command = match machine.poll_output() {
            Output::Send(command) => command,
            Output::Event(_) => continue,
            Output::Wait(_) => return machine.is_held(now).then_some(machine),
        };

        let server = &mut servers[command.node.index()];
        let is_starting = server.rival_guard.mark_at().is_some();
        let is_kept_back = is_starting && command.intent.acquires();
        let result = if is_kept_back && setup.sabotage != Sabotage::NoGuard {
            Err(Fault::NotExecuted(Problem::Starting.cause()))
        } else {
            let extras = machine.extras(&command);
            Ok(server.execute(now, &command, &extras, &MemoryScript::OfIntent))
        };
        machine.handle_reply(now, command.id, result);
    }
}
