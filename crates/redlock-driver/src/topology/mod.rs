//! Checks whether a set of nodes is suitable for leases: asks the servers, and turns their replies into findings.

mod checks;
mod facts;
mod failovers;
mod finding;
mod query;
mod reach;
mod trial;

pub use facts::{NodeFacts, Role, ServerFacts};
pub use finding::{Finding, FindingKind, Severity, remedy};
pub(crate) use query::{call, query};
pub use trial::Trial;
pub(crate) use trial::Tried;

use redlock_core::Config;

/// The result of [`Manager::verify`](crate::Manager::verify).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopologyReport {
    /// The problems and risks, errors first.
    pub findings: Vec<Finding>,
    /// What is known of each node, in the order of the configuration.
    pub nodes: Vec<NodeFacts>,
}

impl TopologyReport {
    /// `tried` has the result of the trial lease at each node, which had a fencing token if `fencing` is true.
    pub(crate) fn new(nodes: Vec<NodeFacts>, tried: &[Tried], config: &Config, fencing: bool) -> Self {
        let mut findings = checks::check(&nodes, tried, config, fencing);
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        Self { findings, nodes }
    }

    /// The severity of the worst finding, or `None` if there is none.
    #[must_use]
    pub fn worst(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.severity).max()
    }
}
