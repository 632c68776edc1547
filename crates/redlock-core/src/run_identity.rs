//! Tells whether a server is the one that has replied last. For our own crates, and not part of the
//! API.
//!
//! A *run* is the life of one server process.

use alloc::boxed::Box;
use core::time::Duration;

use crate::time::Instant;

/// The run that one client has last heard from, at one address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RunIdentity {
    known: Option<KnownRun>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct KnownRun {
    /// `None` if the server does not tell it.
    id: Option<Box<str>>,
    promotion: Option<Box<str>>,
    /// When the last command was sent that it has replied to.
    served_at: Instant,
}

/// What a server says about its run on a new connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "only for our own crates")]
pub struct RunReport {
    /// When the query was sent.
    pub asked_at: Instant,
    /// `None` if the server or the user has no `INFO`.
    pub info: Option<RunInfo>,
    /// Whether the run has the mark.
    pub is_marked: bool,
}

/// The id and the age of a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "only for our own crates")]
pub struct RunInfo {
    /// The `run_id` of the server.
    pub id: Box<str>,
    /// It has been running for at least this long.
    pub min_age: Duration,
    /// It has been running for at most this long.
    pub max_age: Duration,
    /// The replication id that it has got at its promotion, if the guard covers that. The mark
    /// must then name this id.
    pub promotion: Option<Box<str>>,
}

/// How a server differs from the one that has replied last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "only for our own crates")]
pub enum RunChange {
    /// It is the same run, or the first that this client meets.
    #[default]
    Same,
    /// The server has restarted.
    Restart,
    /// It has been promoted, and may be a replica that this client knows.
    Promotion,
    /// It is another server, or a restart cannot be ruled out.
    Other,
}

/// For how long a server grants nothing after a client has first reached it.
pub(crate) const GUARD_DURATION: Duration = Duration::from_secs(2);

impl RunIdentity {
    /// Takes the report of a server. `follows_outage` is false if the previous connection still works.
    pub fn observe(&mut self, now: Instant, report: &RunReport, follows_outage: bool) -> RunChange {
        let info = report.info.as_ref();
        let previous = self.known.replace(KnownRun {
            id: info.map(|info| info.id.clone()),
            promotion: info.and_then(|info| info.promotion.clone()),
            served_at: report.asked_at,
        });

        match previous {
            Some(previous) => previous.compare(now, report, follows_outage),
            None => RunChange::Same,
        }
    }

    /// Notes that the known run has replied to a command that was sent at this time.
    #[inline]
    pub const fn on_served(&mut self, sent_at: Instant) {
        if let Some(run) = &mut self.known {
            run.served_at = sent_at;
        }
    }
}

impl KnownRun {
    fn compare(&self, now: Instant, report: &RunReport, follows_outage: bool) -> RunChange {
        let promotion = report.info.as_ref().and_then(|it| it.promotion.as_ref());
        if promotion.is_some() && promotion != self.promotion.as_ref() {
            return RunChange::Promotion;
        }

        let silence = now.saturating_since(self.served_at);
        match (&self.id, &report.info) {
            (Some(id), Some(info)) if *id == info.id => RunChange::Same,
            // It was running already when this one last replied.
            (_, Some(info)) if info.min_age > silence => RunChange::Other,
            (Some(_), Some(_)) => RunChange::Restart,

            // Without both ids, a restart shows as an outage after which the mark is gone.
            _ if !follows_outage => RunChange::Same,
            _ if !report.is_marked => RunChange::Restart,
            // The outage was long enough for a restart and a whole guard.
            _ if silence >= GUARD_DURATION => RunChange::Other,
            _ => RunChange::Same,
        }
    }
}
