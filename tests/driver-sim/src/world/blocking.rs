//! Keeps the tasks of a client from running, as if its thread computed or its process were stopped.

use std::future::poll_fn;
use std::pin::pin;
use std::task::ready;

use tokio::time::sleep_until;

use super::handle::World;
use super::state::State;
use crate::choices::{Millis, duration};
use crate::exemptions::Exemption;

/// How much later than the others a task may go on.
const LONGEST_LAG: Millis = 80;

impl World {
    /// Runs a task of a client, except while that is blocked. Afterwards its tasks go on in any order.
    pub(crate) fn unless_blocked<F: Future>(
        &self,
        client: usize,
        task: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let world = self.clone();
        async move {
            let (mut task, mut timer, mut seen) = (pin!(task), pin!(sleep_until(world.epoch)), 0);
            poll_fn(|cx| {
                let mut state = world.state();
                let until = state.blocked_until[client];
                if until > seen && state.now < until + LONGEST_LAG {
                    let lag = state.choices.one_of(&[0, 0, 5, LONGEST_LAG]);
                    timer.as_mut().reset(world.epoch + duration(until + lag));
                    seen = until;
                }
                drop(state);
                if seen > 0 {
                    ready!(timer.as_mut().poll(cx));
                }
                task.as_mut().poll(cx)
            })
            .await
        }
    }
}

impl State {
    /// Whether any task of a client may still be blocked.
    pub(crate) fn is_client_blocked(&self, client: usize) -> bool {
        let until = self.blocked_until[client];
        until > 0 && self.now <= until + LONGEST_LAG
    }

    /// Lets no task of a client run for this long.
    pub(crate) fn block(&mut self, client: usize, span: Millis) {
        let until = self.now + span;
        self.note(format_args!(
            "FAULT client {client} is blocked until {until}"
        ));
        self.blocked_until[client] = until;
        self.faults_end_at = self.faults_end_at.max(until + LONGEST_LAG);
        self.delays[client].expect(Exemption::BlockedClient, until + LONGEST_LAG);
        (0..self.scenario.nodes).for_each(|node| self.disturb(client, node, until + LONGEST_LAG));
    }
}
