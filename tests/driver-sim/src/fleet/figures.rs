//! Prints and checks what a fleet has done from the beginning of its event.

use super::plan::{Call, Event, Plan};
use crate::choices::Millis;
use crate::exemptions::Exemption;
use crate::seeds::variable;
use crate::world::state::State;

/// What has happened in one second, and the state at its end.
#[derive(Debug, Default)]
pub(super) struct Second {
    pub(super) served: u64,
    pub(super) failed: u64,
    pub(super) completed: u64,
    pub(super) acquires: u64,
    pub(super) deletes: u64,
    /// How many connections were opened.
    pub(super) connections: u64,
    /// How far the servers are behind.
    pub(super) backlog: Millis,
    /// How many renewed leases are valid.
    pub(super) held: u64,
    pub(super) old_keys: u64,
    pub(super) last_error: String,
}

pub(super) struct Figures {
    plan: Plan,
    seconds: Vec<Second>,
}

impl Figures {
    pub(super) const fn new(plan: Plan, seconds: Vec<Second>) -> Self {
        Self { plan, seconds }
    }

    /// Prints a line of figures, and fails the run if one is out of bounds. Then it prints each second too.
    pub(super) fn check(&self, state: &mut State) {
        let plan = self.plan;
        let during = &self.seconds[..plan.seconds as usize];
        let (disturbed, calm) = self
            .seconds
            .split_at((plan.seconds + plan.recovery_seconds().total()) as usize);

        let lost = plan.managers - calm.last().unwrap().held;
        let recovery = self.recovery();
        let old_keys = calm.iter().map(|it| it.old_keys).max().unwrap();
        let share = ratio(sum(during, |it| it.served), plan.capacity * plan.seconds);
        let deletes = ratio(
            sum(disturbed, |it| it.deletes),
            sum(disturbed, |it| it.acquires),
        );
        let connections = sum(disturbed, |it| it.connections);
        let completed = ratio(
            sum(calm, |it| it.completed),
            plan.ordinary_rate() * calm.len() as u64,
        );

        let figures = format!(
            "{plan}: lost {lost}, back after {recovery} s, share {share:.2}, deletes {deletes:.1}, \
             connections {:.1}, old keys {old_keys}",
            ratio(connections, plan.managers * plan.nodes as u64)
        );
        println!("{figures}");
        let message = format_args!("{figures}");

        let partition = (Exemption::Outage, plan.event == Event::Partition);
        state.require_unless("held", lost == 0, &[partition], message);
        state.require("leftover", old_keys == 0, message);

        let bounded = [
            ("recovery", recovery, plan.recovery_seconds()),
            ("connections", connections, plan.most_connections()),
        ];
        for (check, value, mut bound) in bounded {
            if plan.may_not_recover() {
                bound.allow(Exemption::ColdStartBehindSidecars, u64::from(u32::MAX));
            }
            state.require_within(check, value, &bound, message);
        }

        if let Some(least) = plan.least_share() {
            state.require("share", share >= least, message);
        }
        match plan.call {
            Call::Queue => state.require("workers", completed >= 0.8, message),
            Call::Holder | Call::Probe => {}
            Call::TryAcquire | Call::Acquire | Call::AcquireWithin | Call::BesideStandbys => {
                let undersized = (Exemption::UndersizedServer, plan.is_undersized());
                state.require_unless("deletes", deletes <= 2.0, &[undersized], message);
            }
        }

        if state.report.violation.is_some() || variable("REDLOCK_SERIES").is_some() {
            self.print_series();
        }
    }

    /// Returns from how many seconds after the event on any 3 s serve 80 % of the ordinary rate.
    fn recovery(&self) -> u64 {
        let least = 3 * self.plan.ordinary_rate() * 8 / 10;
        let mut spans = self.seconds[self.plan.seconds as usize..].windows(3);
        let last_short = spans.rposition(|span| sum(span, |it| it.served) < least);
        last_short.map_or(0, |second| second as u64 + 1)
    }

    fn print_series(&self) {
        let print = |name: &str, figure: fn(&Second) -> u64| {
            let series: Vec<_> = self.seconds.iter().map(figure).collect();
            let (during, after) = series.split_at(self.plan.seconds as usize);
            if series.iter().any(|figure| *figure > 0) {
                println!("    {name}: {during:?} then {after:?}");
            }
        };
        print("served", |it| it.served);
        print("failed", |it| it.failed);
        print("completed", |it| it.completed);
        print("acquires", |it| it.acquires);
        print("deletes", |it| it.deletes);
        print("connections", |it| it.connections);
        print("backlog in ms", |it| it.backlog);
        print("held", |it| it.held);
        print("old keys", |it| it.old_keys);

        if let Some(worst) = self.seconds.iter().max_by_key(|it| it.failed) {
            println!("    an error: {}", worst.last_error);
        }
    }
}

fn sum(seconds: &[Second], figure: fn(&Second) -> u64) -> u64 {
    seconds.iter().map(figure).sum()
}

fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}
