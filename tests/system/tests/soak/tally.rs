//! Counts leases, losses and failed calls by fault, and prints them as a table.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::fault::Fault;

/// The counts of one deployment. Each event counts for the last fault that began before it.
#[derive(Default)]
pub(crate) struct Tally {
    rows: BTreeMap<Option<Fault>, Row>,
    fault: Option<Fault>,
    last_lease_at: Duration,
}

#[derive(Default)]
struct Row {
    faults: u64,
    leases: u64,
    losses_by_reason: BTreeMap<String, u64>,
    failed_calls: u64,
    /// The longest time in which no client has acquired any lease.
    longest_pause: Duration,
}

impl Tally {
    pub(crate) fn begin_fault(&mut self, fault: Fault) {
        self.fault = Some(fault);
        self.row().faults += 1;
    }

    pub(crate) fn add_lease(&mut self, now: Duration) {
        let pause = now - self.last_lease_at;
        self.last_lease_at = now;

        let row = self.row();
        row.leases += 1;
        row.longest_pause = row.longest_pause.max(pause);
    }

    pub(crate) fn add_loss(&mut self, reason: String) {
        *self.row().losses_by_reason.entry(reason).or_default() += 1;
    }

    pub(crate) fn add_failed_call(&mut self) {
        self.row().failed_calls += 1;
    }

    fn row(&mut self) -> &mut Row {
        self.rows.entry(self.fault).or_default()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| fault | times | leases | lost | failed calls | longest pause | why lost |"
        )?;
        writeln!(f, "| --- | ---: | ---: | ---: | ---: | ---: | --- |")?;

        for (fault, row) in &self.rows {
            let name = fault.map_or("before the first fault", Fault::name);
            writeln!(f, "| {name} | {row} |")?;
        }

        let faults: u64 = self.rows.values().map(|row| row.faults).sum();
        let leases: u64 = self.rows.values().map(|row| row.leases).sum();
        let losses: u64 = self.rows.values().map(Row::losses).sum();
        write!(f, "\n{faults} faults, {leases} leases, {losses} lost")
    }
}

impl Row {
    fn losses(&self) -> u64 {
        self.losses_by_reason.values().sum()
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reasons = self.losses_by_reason.iter();
        let reasons = Vec::from_iter(reasons.map(|(reason, count)| format!("{count} {reason}")));

        write!(
            f,
            "{} | {} | {} | {} | {:.1} s | {}",
            self.faults,
            self.leases,
            self.losses(),
            self.failed_calls,
            self.longest_pause.as_secs_f64(),
            reasons.join("; "),
        )
    }
}
