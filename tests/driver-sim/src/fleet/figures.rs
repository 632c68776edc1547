//! Prints and checks what a fleet has done from the beginning of its event.

use super::plan::{Call, Event, Plan};
use crate::choices::Millis;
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
            .split_at((plan.seconds + plan.recovery_seconds()) as usize);

        let lost = plan.managers - calm.last().unwrap().held;
        let recovery = self.recovery();
        let old_keys = calm.iter().map(|it| it.old_keys).max().unwrap();
        let share = ratio(sum(during, |it| it.served), plan.capacity * plan.seconds);
        let deletes = ratio(
            sum(disturbed, |it| it.deletes),
            sum(disturbed, |it| it.acquires),
        );
        let connections = ratio(
            sum(disturbed, |it| it.connections),
            plan.managers * plan.nodes as u64,
        );
        let completed = ratio(
            sum(calm, |it| it.completed),
            plan.ordinary_rate() * calm.len() as u64,
        );

        let takes_leases = !matches!(plan.call, Call::Holder | Call::Probe | Call::Queue);
        let is_back = recovery <= plan.recovery_seconds();
        let has_few_connections = connections <= plan.most_connections();
        let checks = [
            ("held", lost == 0 || plan.event == Event::Partition),
            ("recovery", is_back || plan.may_not_recover()),
            ("leftover", old_keys == 0),
            ("workers", plan.call != Call::Queue || completed >= 0.8),
            (
                "share",
                plan.least_share().is_none_or(|least| share >= least),
            ),
            (
                "deletes",
                !takes_leases || plan.is_undersized() || deletes <= 2.0,
            ),
            ("connections", has_few_connections || plan.may_not_recover()),
        ];
        let failed: Vec<_> = checks
            .iter()
            .filter(|(_, holds)| !holds)
            .map(|(name, _)| *name)
            .collect();

        println!(
            "{plan}: lost {lost}, back after {recovery} s, share {share:.2}, deletes {deletes:.1}, \
             connections {connections:.1}, old keys {old_keys}, failed {failed:?}"
        );
        if !failed.is_empty() || variable("REDLOCK_SERIES").is_some() {
            self.print_series();
        }
        if let Some(check) = failed.first() {
            state.require(check, false, format_args!("{plan} fails {failed:?}"));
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
