//! Tells the user which sentinels cannot be asked, and which permission is missing.
//!
//! If a sentinel cannot be asked, the replicas confirm each call in its place. That needs the
//! permissions for `WAIT` and `SENTINEL REPLICAS`.

use redlock_core::Cause;
use tracing::warn;

use super::rules::roster::{Reachability, Roster};
use crate::log_target;

/// Remembers what the log says, so that each change is logged once.
#[derive(Default)]
pub(super) struct Warnings {
    /// Why the primary refuses `WAIT`.
    wait_refusal: Option<Cause>,
    logged: Protection,
    has_named_permission: bool,
}

/// What prevents a second holder in a planned failover.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Protection {
    #[default]
    AllSentinels,
    /// A sentinel cannot be asked.
    Replicas,
    /// A sentinel cannot be asked, and a permission is missing.
    Nothing,
}

/// A message for the log.
pub(super) enum Warning {
    NoPermission(Cause),
    ReplicasMustConfirm(Cause),
    Unprotected(Cause),
    Recovered,
}

impl Warnings {
    pub(super) fn set_wait_refusal(&mut self, refusal: Option<Cause>) {
        self.wait_refusal = refusal;
    }

    /// Returns the warnings that the log does not have yet, and counts them as logged.
    pub(super) fn update(&mut self, roster: &Roster) -> Vec<Warning> {
        let lacks_permission = self.wait_refusal.is_some() || roster.refusal().is_some();
        let protection = match roster.reachability() {
            Reachability::Unknown => self.logged,
            Reachability::All => Protection::AllSentinels,
            Reachability::Partial if lacks_permission => Protection::Nothing,
            Reachability::Partial => Protection::Replicas,
        };

        let mut warnings = Vec::new();
        if lacks_permission && !self.has_named_permission {
            self.has_named_permission = true;

            // `Warning::Unprotected` names the permission itself.
            if protection != Protection::Nothing
                && let Some(cause) = self.refusal(roster)
            {
                warnings.push(Warning::NoPermission(cause));
            }
        }

        if protection != self.logged {
            self.logged = protection;
            warnings.push(match self.missing(roster) {
                Some(cause) if lacks_permission => Warning::Unprotected(cause),
                Some(cause) => Warning::ReplicasMustConfirm(cause),
                None => Warning::Recovered,
            });
        }
        warnings
    }

    /// Says which sentinels cannot be asked. If the replicas cannot be asked either, the cause has
    /// that problem.
    pub(super) fn missing(&self, roster: &Roster) -> Option<Cause> {
        let missing = roster.missing()?;
        let Some(refusal) = self.refusal(roster) else {
            return Some(missing);
        };

        let both = missing.and(format!("; {}", refusal.brief()));
        Some(both.with_problem(refusal.problem()))
    }

    /// Says which permission is missing to ask the replicas.
    pub(super) fn refusal(&self, roster: &Roster) -> Option<Cause> {
        let refusal = roster.refusal().or(self.wait_refusal.as_ref())?;
        Some(refusal.clone().and(NEEDED_PERMISSIONS))
    }
}

impl Warning {
    /// Logs this warning for the node with this name.
    pub(super) fn log(&self, node: &str) {
        // The manual tells operators to look for the first words of each message.
        match self {
            Self::NoPermission(cause) => warn!(
                target: log_target::SENTINELS, %node, %cause,
                "cannot ask the replicas, so a planned failover is safe only while all sentinels reply"
            ),
            Self::Unprotected(cause) => warn!(
                target: log_target::SENTINELS, %node, %cause,
                "cannot ask all sentinels, so a planned failover can give two holders"
            ),
            Self::ReplicasMustConfirm(cause) => warn!(
                target: log_target::SENTINELS, %node, %cause,
                "cannot ask all sentinels, so the replicas must confirm each call"
            ),
            Self::Recovered => {
                warn!(target: log_target::SENTINELS, %node, "all sentinels can be asked again");
            }
        }
    }
}

const NEEDED_PERMISSIONS: &str =
    ": the user needs +wait on the servers, and +sentinel|replicas on the sentinels";
