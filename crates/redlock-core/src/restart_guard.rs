//! Decides when a server that has just started grants leases, and until when holders may restore
//! their keys there. For our own crates, and not part of the API.
//!
//! The *mark* is a script that a client leaves in the server's script cache before its first acquire
//! on a run. It needs no key, and ends with the run.

use core::time::Duration;

use crate::command::Reply;
use crate::run_identity::{GUARD_DURATION, RunChange, RunInfo, RunReport};
use crate::time::Instant;

/// What one client knows of the start of one server.
///
/// - A client that finds no mark acquires nothing for [`DURATION`](Self::DURATION) from its own
///   first reply. It then leaves the mark, and clients that find the mark do not wait.
/// - In that time a holder sets its key again. That counts only with *proof* that no other client
///   can have had the resource: the mark is still missing after the key was set, and the server did
///   not serve 3 s before. The second condition bounds what clients without a guard can have done.
/// - A replica that is promoted may lack keys too, however long it has run. It gets the same wait, in
///   which holders are told. Nothing is restored there: clients of earlier releases do not wait.
/// - A snapshot may bring back the key of an earlier holder, which a restore then replaces: see
///   [`may_replace`](Self::may_replace).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RestartGuard {
    run: Option<KnownRun>,
    /// The last time at which the server refused a connection, or was loading its data.
    not_serving_at: Option<Instant>,
    /// When this client may leave the mark. `None` once the mark is there.
    mark_at: Option<Instant>,
    /// Until when a restored key has proof. `None` unless the current run follows a restart.
    proof_until: Option<Instant>,
    /// The previous run has ended soon after its last reply.
    has_seen_end: bool,
}

/// The run that has replied last.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct KnownRun {
    /// When the last command was sent that it has replied to.
    served_at: Instant,
    /// The server did not serve within [`MAX_UNSEEN`] after that.
    has_seen_end: bool,
}

/// The reply to a restore that has found the keys of other holders, and has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "only for our own crates")]
pub struct OtherHolders<'a> {
    /// Their tokens, joined. The restore that replaces their keys takes this as its last argument.
    pub tokens: &'a [u8],
    /// The time until the last of their keys expires, at most.
    pub time_left: Duration,
}

impl<'a> OtherHolders<'a> {
    /// Reads the reply to a restore.
    #[must_use]
    pub fn of(reply: &'a Reply) -> Option<Self> {
        let Reply::Array(parts) = reply else {
            return None;
        };
        let [Reply::Text(tokens), Reply::Int(millis)] = &parts[..] else {
            return None;
        };

        // `PTTL` rounds down.
        let time_left = Duration::from_millis(millis.unsigned_abs().saturating_add(1));
        Some(Self { tokens, time_left })
    }
}

impl RunInfo {
    /// Returns whether the server has been a primary for so long that it needs no guard. The time of
    /// a promotion is not known.
    #[must_use]
    pub fn is_old(&self) -> bool {
        self.min_age >= MAX_GUARDED_AGE && self.promotion.is_none()
    }
}

impl RestartGuard {
    /// For how long a server grants nothing after a client has first reached it.
    pub const DURATION: Duration = GUARD_DURATION;

    /// Takes the report of a server that serves commands, and how it differs from the last such one.
    pub fn observe(&mut self, now: Instant, report: &RunReport, change: RunChange) {
        let info = report.info.as_ref();
        let previous = self.run.replace(KnownRun {
            served_at: report.asked_at,
            has_seen_end: false,
        });
        let not_serving_at = self.not_serving_at.take();

        let is_same_run = previous.is_some() && change == RunChange::Same;
        if is_same_run {
            if report.is_marked {
                self.on_marked();
            }
            return;
        }

        self.mark_at = None;
        self.proof_until = None;
        self.has_seen_end = false;
        if report.is_marked {
            return;
        }

        // An old server needs no guard. It still gets the mark, for clients that cannot see its age.
        if info.is_some_and(RunInfo::is_old) {
            self.mark_at = Some(now);
            return;
        }
        self.mark_at = Some(now.saturating_add(Self::DURATION));

        if let Some(previous) = previous
            && change == RunChange::Restart
        {
            let earliest_start = info.map(|info| report.asked_at.saturating_sub(info.max_age));
            let evidence = [earliest_start, not_serving_at].into_iter().flatten();
            let last_not_serving = evidence.fold(previous.served_at, Instant::max);
            self.proof_until = Some(last_not_serving.saturating_add(PROOF_TIME));

            let min_age = info.map_or(Duration::ZERO, |info| info.min_age);
            let latest_start = now.saturating_sub(min_age);
            self.has_seen_end = previous.has_seen_end || previous.ends_soon(latest_start);
        }
    }

    /// Notes that the current run has replied to a command that was sent at this time. A later run
    /// has started after that.
    #[inline]
    pub const fn on_served(&mut self, sent_at: Instant) {
        if let Some(run) = &mut self.run {
            run.served_at = sent_at;
            run.has_seen_end = false;
        }
    }

    /// Notes that the server has refused a connection, or was loading its data, at this time or later.
    pub fn on_not_serving(&mut self, at: Instant) {
        self.not_serving_at = Some(at);

        if let Some(run) = &mut self.run {
            run.has_seen_end |= run.ends_soon(at);
        }
    }

    /// Notes that the current run has the mark, from this client or another.
    pub const fn on_marked(&mut self) {
        self.mark_at = None;
    }

    /// Returns when this client may leave the mark, or `None` if acquires may be sent.
    #[inline]
    #[must_use]
    pub const fn mark_at(&self) -> Option<Instant> {
        self.mark_at
    }

    /// Returns whether a key that is restored at `now` can get its proof.
    #[must_use]
    pub fn may_restore(&self, now: Instant) -> bool {
        let is_marked = self.mark_at.is_none();
        self.has_proof(now, is_marked)
    }

    /// Returns whether no other client can have had the resource of a key that was restored before
    /// `now`. `is_marked` must have been read after the key was set.
    #[must_use]
    pub fn has_proof(&self, now: Instant, is_marked: bool) -> bool {
        !is_marked && self.proof_until.is_some_and(|until| now < until)
    }

    /// Returns whether the keys that a restore with proof has found at `now` are those of earlier
    /// holders. `first_expiry` is when our own key would have expired without any renewal.
    ///
    /// A later holder has come after our key was deleted on the previous run. Unless its ttl is
    /// shorter, its key outlasts our first one. And the longer a holder has not read its key, the likelier
    /// that is, so one that was cut off or frozen replaces nothing.
    #[must_use]
    pub fn may_replace(
        &self,
        now: Instant,
        others: OtherHolders<'_>,
        first_expiry: Instant,
    ) -> bool {
        self.has_seen_end && now.saturating_add(others.time_left) < first_expiry
    }
}

impl KnownRun {
    /// Returns whether an end of this run by this time has left little time unseen.
    fn ends_soon(&self, ended_by: Instant) -> bool {
        ended_by.saturating_since(self.served_at) <= MAX_UNSEEN
    }
}

/// A server that loads its data, or is behind a readiness probe, can first be reached long after
/// its start. So a server counts as just started up to this age.
const MAX_GUARDED_AGE: Duration = Duration::from_secs(300);

/// For how long after the server did not serve a key may be restored.
const PROOF_TIME: Duration = Duration::from_secs(3);

/// For how long a run may have served after its last reply, if keys of other holders are replaced.
/// That leaves time for a key check and a dial on a busy runtime.
const MAX_UNSEEN: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use core::ops::{Deref, DerefMut};

    use super::*;
    use crate::run_identity::RunIdentity;

    /// A guard, and the identity that tells it of each change.
    #[derive(Default)]
    struct Client(RestartGuard, RunIdentity);

    impl Deref for Client {
        type Target = RestartGuard;

        fn deref(&self) -> &RestartGuard {
            &self.0
        }
    }

    impl DerefMut for Client {
        fn deref_mut(&mut self) -> &mut RestartGuard {
            &mut self.0
        }
    }

    const fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(1_000_000 + millis))
    }

    /// Reports a run at this time. `run` is its id and its age in seconds.
    fn observe(
        guard: &mut Client,
        millis: u64,
        run: Option<(&str, u64)>,
        is_marked: bool,
    ) -> RunChange {
        let info = run.map(|(id, seconds)| RunInfo {
            id: id.into(),
            min_age: Duration::from_secs(seconds),
            max_age: Duration::from_secs(seconds + 1),
            promotion: None,
        });
        let report = RunReport {
            asked_at: at(millis),
            info,
            is_marked,
        };
        let change = guard.1.observe(at(millis), &report, true);
        guard.observe(at(millis), &report, change);
        change
    }

    fn open(run: Option<(&str, u64)>) -> Client {
        let mut guard = Client::default();
        observe(&mut guard, 0, run, true);
        assert_eq!(guard.mark_at(), None);
        guard
    }

    #[test]
    fn guard_counts_from_the_first_reply_and_only_on_a_young_server() {
        for (run, mark_at) in [
            (Some(("a", 0)), 2_000),
            (Some(("a", 299)), 2_000),
            (None, 2_000),
            (Some(("a", 300)), 0),
        ] {
            let mut guard = Client::default();
            assert_eq!(observe(&mut guard, 0, run, false), RunChange::Same);
            assert_eq!(guard.mark_at(), Some(at(mark_at)));
            assert!(!guard.may_restore(at(0)), "no restart is known");
        }
    }

    #[test]
    fn same_run_keeps_its_state_although_the_mark_is_flushed() {
        let mut guard = open(Some(("a", 5)));
        let change = observe(&mut guard, 9_000, Some(("a", 14)), false);

        assert_eq!(change, RunChange::Same);
        assert_eq!(guard.mark_at(), None);
        assert!(!guard.may_restore(at(9_000)));
    }

    #[test]
    fn proof_ends_with_the_mark_or_3_s_after_the_earliest_start() {
        let mut guard = open(Some(("a", 5)));
        let change = observe(&mut guard, 9_000, Some(("b", 0)), false);

        assert_eq!(change, RunChange::Restart);
        assert!(guard.has_proof(at(10_999), false));
        assert!(!guard.has_proof(at(11_000), false));
        assert!(!guard.has_proof(at(9_000), true));
        guard.on_marked();
        assert!(!guard.may_restore(at(9_000)));
    }

    #[test]
    fn server_that_is_reached_late_gives_proof_only_if_it_refused_until_then() {
        for (refused_at, has_proof) in [(19_800, true), (17_000, false)] {
            let mut guard = open(Some(("a", 5)));
            guard.on_not_serving(at(refused_at));
            observe(&mut guard, 20_000, Some(("b", 13)), false);

            assert_eq!(guard.may_restore(at(20_000)), has_proof);
        }
    }

    fn others(millis_left: u64) -> OtherHolders<'static> {
        OtherHolders {
            tokens: b"",
            time_left: Duration::from_millis(millis_left),
        }
    }

    #[test]
    fn key_is_replaced_only_if_it_expires_before_our_first_one() {
        let mut guard = open(Some(("a", 5)));
        observe(&mut guard, 1_000, Some(("b", 0)), false);

        assert!(guard.may_replace(at(1_000), others(28_999), at(30_000)));
        assert!(!guard.may_replace(at(1_000), others(29_000), at(30_000)));
    }

    #[test]
    fn key_is_replaced_only_by_a_holder_that_has_seen_the_previous_run_end() {
        for (first_refusal, may_replace) in [(2_000, true), (2_001, false)] {
            let mut guard = open(Some(("a", 5)));
            guard.on_not_serving(at(first_refusal));
            guard.on_not_serving(at(8_900));
            observe(&mut guard, 9_000, Some(("b", 0)), false);

            assert!(guard.may_restore(at(9_000)));
            assert_eq!(
                guard.may_replace(at(9_000), others(1), at(30_000)),
                may_replace
            );
        }
    }

    #[test]
    fn promoted_replica_restores_nothing() {
        let mut guard = open(Some(("a", 5)));
        guard.1.on_served(at(8_000));
        guard.on_not_serving(at(8_900));
        let change = observe(&mut guard, 9_000, Some(("b", 14)), false);

        assert_eq!(change, RunChange::Other);
        assert!(!guard.may_restore(at(9_000)));
    }

    #[test]
    fn without_info_the_mark_shows_a_restart() {
        for (millis, is_marked, change) in [
            (1_000, false, RunChange::Restart),
            (1_000, true, RunChange::Same),
            (2_000, true, RunChange::Other),
        ] {
            let mut guard = open(None);
            assert_eq!(observe(&mut guard, millis, None, is_marked), change);
            assert_eq!(guard.may_restore(at(millis)), !is_marked);
        }
    }
}
