//! Decides whether a check holds, is excused or fails. No other module applies an exemption.

use std::fmt;

use crate::choices::Millis;
use crate::exemptions::Exemption;
use crate::world::state::State;

/// A limit, and how much each exemption adds to it.
#[derive(Clone, Debug)]
pub(crate) struct Bound {
    limit: u64,
    allowances: Vec<(Exemption, u64)>,
}

impl Bound {
    pub(crate) const fn new(limit: u64) -> Self {
        Self {
            limit,
            allowances: Vec::new(),
        }
    }

    /// Adds this much to the limit, for a reason.
    pub(crate) fn allow(&mut self, exemption: Exemption, more: u64) {
        if more > 0 && exemption.is_on() {
            self.allowances.push((exemption, more));
        }
    }

    /// Returns the limit with all allowances.
    pub(crate) fn total(&self) -> u64 {
        self.limit + self.allowances.iter().map(|(_, more)| more).sum::<u64>()
    }

    /// Returns how much one exemption adds.
    pub(crate) fn allowance(&self, exemption: Exemption) -> u64 {
        let own = self.allowances.iter().filter(|(it, _)| *it == exemption);
        own.map(|(_, more)| more).sum()
    }

    /// Returns the exemptions without which `value` is out of bounds. If each can stand in for
    /// another, it returns the one that adds the most.
    fn needed_for(&self, value: u64) -> Vec<Exemption> {
        if value <= self.limit || value > self.total() {
            return Vec::new();
        }

        let mut all: Vec<_> = self.allowances.iter().map(|(it, _)| *it).collect();
        all.sort_unstable();
        all.dedup();

        let largest = all.iter().copied().max_by_key(|it| self.allowance(*it));
        all.retain(|it| Some(*it) == largest || value > self.total() - self.allowance(*it));
        all
    }
}

impl From<Millis> for Bound {
    fn from(limit: Millis) -> Self {
        Self::new(limit)
    }
}

impl State {
    /// Fails the run unless the condition `holds`.
    pub(crate) fn require(
        &mut self,
        check: &'static str,
        holds: bool,
        otherwise: fmt::Arguments<'_>,
    ) {
        self.require_unless(check, holds, &[], otherwise);
    }

    /// Fails the run unless the condition `holds`, or one of the exemptions applies.
    pub(crate) fn require_unless(
        &mut self,
        check: &'static str,
        holds: bool,
        exemptions: &[(Exemption, bool)],
        otherwise: fmt::Arguments<'_>,
    ) {
        for (exemption, _) in exemptions {
            assert_listed(*exemption, check);
        }

        let mut applying = exemptions.iter().filter(|it| it.1 && it.0.is_on());
        let exemption = applying.next().map(|(exemption, _)| *exemption);
        let excused_by = exemption.filter(|_| !holds);
        let tally = &mut self.report.tally;
        tally.on_check(check, exemption.is_some(), excused_by.as_slice());

        if !holds && exemption.is_none() {
            self.fail(check, otherwise);
        }
    }

    /// Fails the run unless `value` is within the bound.
    pub(crate) fn require_within(
        &mut self,
        check: &'static str,
        value: u64,
        bound: &Bound,
        otherwise: fmt::Arguments<'_>,
    ) {
        for (exemption, _) in &bound.allowances {
            assert_listed(*exemption, check);
        }

        let is_relaxed = !bound.allowances.is_empty();
        let tally = &mut self.report.tally;
        tally.on_check(check, is_relaxed, &bound.needed_for(value));

        if value > bound.total() {
            self.fail(check, format_args!("{otherwise}: {value} > {bound:?}"));
        }
    }

    /// Returns whether the run leaves out a fault or a call for this reason, and counts that.
    pub(crate) fn withholds(&mut self, exemption: Exemption) -> bool {
        if exemption.is_on() {
            self.report.tally.on_withheld(exemption);
        }
        exemption.is_on()
    }
}

fn assert_listed(exemption: Exemption, check: &str) {
    let is_listed = exemption.checks().contains(&check);
    assert!(
        is_listed,
        "the table does not let {exemption:?} relax {check}"
    );
}

#[test]
fn only_allowances_that_a_value_needs_count_as_used() {
    let mut bound = Bound::new(100);
    bound.allow(Exemption::Dial, 10);
    bound.allow(Exemption::Guard, 50);

    assert_eq!(bound.needed_for(100), []);
    assert_eq!(bound.needed_for(105), [Exemption::Guard]);
    assert_eq!(bound.needed_for(150), [Exemption::Guard]);
    assert_eq!(bound.needed_for(151), [Exemption::Dial, Exemption::Guard]);
    assert_eq!(bound.needed_for(161), []);
}
