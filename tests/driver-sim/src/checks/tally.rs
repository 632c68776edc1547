//! Counts how often each check is made, and how often an exemption relaxes or excuses it.

use std::collections::BTreeMap;
use std::fmt;

use crate::exemptions::Exemption;

/// The counts of one run, or of several.
#[derive(Default)]
pub(crate) struct Tally {
    checks: BTreeMap<&'static str, Counts>,
    /// How often each exemption has excused each check, or has withheld a fault.
    uses: BTreeMap<Exemption, BTreeMap<&'static str, u64>>,
}

#[derive(Default)]
struct Counts {
    made: u64,
    /// An exemption has applied, whether or not the check has needed it.
    relaxed: u64,
    /// The check has passed only by an exemption.
    excused: u64,
}

/// Stands in the place of a check, for a fault that was not played.
const WITHHELD: &str = "withheld";

impl Tally {
    /// Counts a check. It has passed only by the exemptions in `excused_by`, if there are any.
    pub(super) fn on_check(
        &mut self,
        check: &'static str,
        is_relaxed: bool,
        excused_by: &[Exemption],
    ) {
        let counts = self.checks.entry(check).or_default();
        counts.made += 1;
        counts.relaxed += u64::from(is_relaxed);
        counts.excused += u64::from(!excused_by.is_empty());

        for exemption in excused_by {
            self.add_uses(*exemption, check, 1);
        }
    }

    pub(crate) fn on_withheld(&mut self, exemption: Exemption) {
        self.add_uses(exemption, WITHHELD, 1);
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (check, more) in other.checks {
            let counts = self.checks.entry(check).or_default();
            counts.made += more.made;
            counts.relaxed += more.relaxed;
            counts.excused += more.excused;
        }

        for (exemption, uses) in other.uses {
            for (check, times) in uses {
                self.add_uses(exemption, check, times);
            }
        }
    }

    pub(crate) fn has_used(&self, exemption: Exemption) -> bool {
        self.uses.contains_key(&exemption)
    }

    fn add_uses(&mut self, exemption: Exemption, check: &'static str, times: u64) {
        let uses = self.uses.entry(exemption).or_default();
        *uses.entry(check).or_default() += times;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "check             made           relaxed           excused"
        )?;
        for (check, counts) in &self.checks {
            write!(f, "{check:<12}{:>10}", counts.made)?;
            for part in [counts.relaxed, counts.excused] {
                let percent = 100.0 * part as f64 / counts.made as f64;
                write!(f, "{part:>10} {percent:>5.1} %")?;
            }
            writeln!(f)?;
        }

        for (exemption, uses) in &self.uses {
            writeln!(f, "{exemption:?}: {uses:?}")?;
        }
        Ok(())
    }
}
