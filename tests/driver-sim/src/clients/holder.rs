//! Works under a lease, extends it and ends it, and has each result checked.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use redlock_driver::{Error, Lease, Token};

use super::held::{Done, Failure, Held};
use crate::checks::call::{Call, LockKind};
use crate::choices::{Choices, Millis, duration, millis};
use crate::coverage::{Situation, changed_settings, counted};
use crate::scenario::{ConnectionKind, Feature};
use crate::world::handle::{World, pause};
use crate::world::history::Short;
use crate::world::runtime::Simulated;

/// Follows one call from its acquire to its release.
pub(super) struct Holder {
    world: World,
    call: Arc<Call>,
    caller: u64,
    choices: Choices,
    /// Without it, the work is a few random steps.
    work: Option<Work>,
    /// The token of each lease, and until when it is valid at least. Empty before the acquire has succeeded.
    parts: Vec<(Token, Millis)>,
    /// When the work ended, if the leases were valid until then.
    finished_at: Option<Millis>,
}

#[derive(Clone, Copy)]
pub(super) struct Work {
    pub(super) span: Millis,
    /// The time from the end of the work to the release.
    pub(super) stall: Millis,
}

impl Holder {
    pub(super) fn new(
        world: World,
        call: Call,
        caller: u64,
        choices: Choices,
        work: Option<Work>,
    ) -> Self {
        let holder = Self {
            world,
            call: Arc::new(call),
            caller,
            choices,
            work,
            parts: Vec::new(),
            finished_at: None,
        };
        let Call {
            kind,
            resources,
            mode,
            config,
            ..
        } = &*holder.call;
        let (renewal, span) = (config.renewal(), config.hold_at_least());
        holder.note(format_args!(
            "calls {mode:?} on {kind:?} {resources:?}, renewal {renewal:?}, span {span:?}"
        ));
        holder.world.state().begin_wait(&holder.call);
        holder
    }

    /// Takes the result of an acquire. With a lease it works, and then releases or drops it.
    pub(super) async fn take(&mut self, acquired: Result<impl Held, impl Into<Failure>>) {
        let held = match acquired.map_err(Into::into) {
            Ok(held) => held,
            Err(failure) => return self.fail(&failure),
        };
        let world = self.world.clone();
        self.begin(&held);
        let worked = if self.choices.one_in(2) {
            held.run(&world, self.steps(&held)).await
        } else {
            match select(pin!(held.lost(&world)), pin!(self.steps(&held))).await {
                Either::Left((lost, _)) => Err(lost),
                Either::Right(_) => Ok(()),
            }
        };
        self.stop();
        if let Err(failure) = worked {
            self.fail(&failure);
        }
        if let Some(Work {
            stall: stall @ 1.., ..
        }) = self.work
        {
            world
                .state()
                .history
                .leases
                .get_mut(&self.parts[0].0)
                .unwrap()
                .is_kept = true;
            pause(stall).await;
        }
        let is_one = matches!(self.call.kind, LockKind::Lock | LockKind::LockAny);
        if world.scenario.has(Feature::HandOver)
            && is_one
            && self.call.config.hold_at_least().is_none()
            && self.choices.one_in(2)
        {
            return self.hand_over(held.into_lease().unwrap()).await;
        }
        if world.scenario.has(Feature::Drop) && self.choices.one_in(3) {
            self.note(format_args!("drops its lease"));
            return self.expect_release();
        }
        self.note(format_args!("releases"));
        let begun = world.now();
        let released = held.release(&world).await;
        self.check_release_duration(begun);
        match released {
            Ok(()) => {
                self.note(format_args!("has released"));
                self.parts
                    .iter()
                    .for_each(|(token, _)| world.state().check_released(*token));
            }
            Err(failure) => self.fail(&failure),
        }
    }

    /// Works within `run`.
    pub(super) async fn work(&mut self, held: &impl Held) {
        self.begin(held);
        self.steps(held).await;
        self.note(format_args!("ends its work"));
        self.stop();
    }

    /// Takes the result of `run`.
    pub(super) fn end_run(&self, result: Done) {
        if let Some(begun) = self.finished_at {
            self.check_release_duration(begun);
        }
        match result {
            Ok(()) => self.expect_release(),
            // The manager was closed between the acquire and the work.
            Err(Failure {
                error: Error::LockLost(_),
                ..
            }) if self.parts.is_empty() => {
                self.fail(&Error::Closed.into());
            }
            Err(failure) => self.fail(&failure),
        }
    }

    fn begin(&mut self, held: &impl Held) {
        let call = Arc::clone(&self.call);
        self.world.state().end_wait(&call);
        for lease in held.parts() {
            let (token, resources, fencing) =
                (lease.token(), lease.resources(), lease.fencing_token());
            self.note(format_args!(
                "HOLDS {resources:?} as {} for {:?}",
                Short(token),
                lease.valid_for()
            ));
            self.world
                .state()
                .check_new_holder(&call, token, resources, fencing);
            if let Some(ticket) = call.ticket {
                self.world.state().check_taken_over(ticket, token);
            }
            self.parts.push((token, 0));
        }
        self.read_validity(held);
        let got: Vec<_> = held
            .parts()
            .iter()
            .flat_map(|lease| lease.resources())
            .collect();
        let wanted = if call.kind == LockKind::LockAny {
            1
        } else {
            call.resources.len()
        };
        let is_wanted =
            got.len() == wanted && got.iter().all(|resource| call.resources.contains(resource));
        let mut state = self.world.state();
        state.require(
            "backing",
            is_wanted,
            format_args!("a lease on {:?} has {got:?}", call.resources),
        );
        state.check_acquire_duration(&call);
        state.check_contention(&call, None);
        if state.scenario.clients[call.client].connection == ConnectionKind::Own {
            state.count(Situation::LeaseOnOwnConnection.name());
        }
        // Reading the settings is slow, so only those of the first lease count.
        if state.history.leases.len() == 1 {
            changed_settings(&call.config).for_each(|(name, _)| state.count(name));
        }
    }

    async fn steps(&mut self, held: &impl Held) {
        for _ in 0..if self.work.is_some() {
            1
        } else {
            self.choices.within(0..=2)
        } {
            if let Some(work) = self.work {
                pause(work.span).await;
            } else if self.world.scenario.has(Feature::Extend) && self.choices.one_in(2) {
                self.extend(held).await;
            } else {
                let longest = self.world.scenario.longest_work(&mut self.choices);
                pause(self.choices.within(0..=longest)).await;
            }
            self.read_validity(held);
        }
        let now = self.world.now();
        self.finished_at = self
            .parts
            .iter()
            .all(|(_, valid_until)| now < *valid_until)
            .then_some(now);
    }

    async fn extend(&mut self, held: &impl Held) {
        let world = self.world.clone();
        self.with_new_ttl(|ttl| held.extend(&world, duration(ttl)))
            .await;
    }

    async fn hand_over(&mut self, lease: Lease<Simulated>) {
        let (world, begun) = (self.world.clone(), self.world.now());
        self.note(format_args!("hands over"));
        world
            .state()
            .history
            .leases
            .get_mut(&lease.token())
            .unwrap()
            .is_kept = true;
        self.with_new_ttl(|span| async move {
            let ticket = counted!(world, Lease::hand_over(lease, duration(span))).await?;
            world.state().check_handed_over(ticket, begun + span);
            Ok(())
        })
        .await;
    }

    async fn with_new_ttl<F: Future<Output = Done>>(&mut self, extend: impl FnOnce(Millis) -> F) {
        let (begun, shortest) = (self.world.now(), self.world.scenario.ttl);
        let ttl = self.choices.within(shortest..=2 * shortest);
        self.note(format_args!("extends to {ttl} ms"));
        // A shorter ttl counts from the moment at which it is sent. The drift is at most a tenth and 3 ms.
        let least = begun + shortest * 9 / 10 - 3;
        self.parts
            .iter_mut()
            .for_each(|(_, valid_until)| *valid_until = least.min(*valid_until));
        let extended = extend(ttl).await;
        // It may wait for a renewal first.
        self.world.state().check_write_duration(
            self.call.client,
            "extension",
            begun,
            2 * self.timeout(),
        );
        if let Err(failure) = extended {
            self.fail(&failure);
        }
    }

    fn read_validity(&mut self, held: &impl Held) {
        for (lease, (token, valid_until)) in held.parts().iter().zip(&mut self.parts) {
            let valid_for = millis(lease.valid_for());
            let mut state = self.world.state();
            state.check_backing(*token, valid_for);
            *valid_until = state.now + valid_for;
            state.history.leases.get_mut(token).unwrap().valid_until = *valid_until;
        }
    }

    /// Records that the work has ended, so that other callers may hold the resources.
    fn stop(&self) {
        let state = &mut *self.world.state();
        for (token, _) in &self.parts {
            let lease = state.history.leases.get_mut(token).unwrap();
            if lease.ended_at.is_none() {
                lease.ended_at = Some(state.now);
                state.check_nodes_are_used(self.call.client, *token);
            }
        }
    }

    fn check_release_duration(&self, begun: Millis) {
        let (mut state, client) = (self.world.state(), self.call.client);

        // Replicas confirm a release that keeps the keys for a span, and no delete.
        if self.call.config.hold_at_least().is_some() {
            state.check_write_duration(client, "release", begun, self.timeout());
        } else {
            state.check_duration(client, "release", begun, self.timeout());
        }
    }

    /// Checks a release whose result the caller does not get, when it has had its time.
    fn expect_release(&self) {
        let Some(finished_at) = self.finished_at else {
            return;
        };
        let timeout = self.world.scenario.timeout;
        // A key that is about to expire may do so before the release arrives.
        for &(token, _) in self
            .parts
            .iter()
            .filter(|(_, valid_until)| finished_at + timeout < *valid_until)
        {
            let (world, call) = (self.world.clone(), Arc::clone(&self.call));
            self.world.spawn(async move {
                pause(timeout).await;
                world.state().check_released_in_background(&call, token);
            });
        }
    }

    fn fail(&self, Failure { part, error }: &Failure) {
        self.note(format_args!("is told: {error}"));
        let mut state = self.world.state();
        if self.parts.is_empty() {
            state.end_wait(&self.call);
            state.check_not_acquired(&self.call, error);
            state.check_acquire_duration(&self.call);
            state.check_contention(&self.call, Some(error));
        } else {
            let (token, valid_until) = self.parts[*part];
            state.check_lease_error(&self.call, token, valid_until, error);
        }
    }

    fn timeout(&self) -> Millis {
        millis(self.call.config.operation_timeout())
    }

    fn note(&self, line: fmt::Arguments<'_>) {
        self.world.state().note(format_args!(
            "caller {}.{} {line}",
            self.call.client, self.caller
        ));
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.world.state().end_wait(&self.call);
        self.stop();
    }
}
