//! Chooses which member gets a request next, and when.

use std::time::Duration;

use redlock_driver::{Cause, CauseKind, Instant};

use super::deadline::Deadline;
use super::time::jittered;

/// The order and the times in which the members are asked for one request.
pub(super) struct Schedule {
    members: Vec<MemberState>,
    start: Instant,
    due: Instant,
    latency: Duration,
    copies: usize,
    reply_timeout: Duration,
    /// The member that is preferred for the next copy of the request.
    next: usize,
    /// No member is asked before this time.
    send_at: Instant,
}

#[derive(Clone)]
struct MemberState {
    /// When it may be asked.
    free_at: Instant,
    cause: Cause,
}

impl Schedule {
    /// Makes a schedule that begins at once, with the member `first`. `latency` is how long the
    /// last reply to such a request took.
    pub(super) fn new(
        members: usize,
        first: usize,
        latency: Duration,
        now: Instant,
        deadline: Deadline,
    ) -> Self {
        let end = deadline.next_after(now);

        // A frozen member must not cost a call a large part of the default timeout.
        let mut reply_timeout = reply_timeout(now, end);
        if end.saturating_since(now) <= DEFAULT_TIMEOUT {
            reply_timeout = reply_timeout.min(SHORT_REPLY_TIMEOUT);
        }

        // If the cluster is slow as a whole, early copies would only add to its load.
        let reply_timeout = reply_timeout.max(ELECTION_TIMEOUT.min(2 * latency));

        let not_asked = MemberState {
            free_at: now,
            cause: Cause::new(CauseKind::Timeout),
        };

        Self {
            members: vec![not_asked; members],
            start: now,
            due: deadline.due,
            latency,
            copies: 0,
            reply_timeout,
            next: first,
            send_at: now,
        }
    }

    /// Returns how long a member may take to reply before another one is asked too.
    pub(super) const fn reply_timeout(&self) -> Duration {
        self.reply_timeout
    }

    /// Returns the member to ask next, and when.
    pub(super) fn next(&self) -> Option<(usize, Instant)> {
        (self.next..self.members.len())
            .chain(0..self.next)
            .map(|member| (member, self.members[member].free_at.max(self.send_at)))
            .min_by_key(|(_, at)| *at)
    }

    /// Notes that a member was asked.
    ///
    /// A member that has passed a write on to a dead leader says so only after 7 s. So a write is
    /// sent to it again. The pauses grow, so that a slow cluster gets few copies.
    ///
    /// An overdue read is sent again too, because its connection may have been replaced.
    pub(super) fn on_sent(&mut self, member: usize, is_write: bool, now: Instant) {
        let half = now.saturating_since(self.start) / 2;
        let again_at = now.saturating_add(half.clamp(ELECTION_TIMEOUT, MAX_PAUSE));
        self.members[member].free_at = if is_write {
            again_at
        } else {
            again_at.max(self.due.saturating_add(ELECTION_TIMEOUT))
        };

        self.copies += 1;
        self.next = (member + 1) % self.members.len();
        self.send_at = now.saturating_add(self.pause(now));
    }

    /// Returns the time until the next copy. For an overdue call, it doubles with each.
    fn pause(&self, now: Instant) -> Duration {
        if now < self.due {
            return self.reply_timeout;
        }

        let waited = now.saturating_since(self.start);
        let pause = waited.max(2 * self.latency).min(MAX_PAUSE);
        jittered(pause).max(self.reply_timeout)
    }

    /// Notes that a member is too far behind to take the request. Its pause doubles with each
    /// such error.
    pub(super) fn on_overload(&mut self, member: usize, cause: Cause, now: Instant) {
        self.on_error(member, cause, now);

        let waited = now.saturating_since(self.start);
        let pause = jittered(waited.clamp(RETRY_INTERVAL, MAX_PAUSE));
        self.members[member].free_at = now.saturating_add(pause);
    }

    /// Whether a majority of the members was asked, of which a working cluster has one that runs.
    pub(super) const fn has_asked_majority(&self) -> bool {
        2 * self.copies > self.members.len()
    }

    /// Whether some member has not failed, and so may still reply.
    pub(super) fn has_silent_member(&self) -> bool {
        let silence = Cause::new(CauseKind::Timeout);
        self.members.iter().any(|member| member.cause == silence)
    }

    /// Notes that a member has failed. The next one is asked at once, and this one again after a
    /// pause.
    pub(super) fn on_error(&mut self, member: usize, cause: Cause, now: Instant) {
        self.members[member] = MemberState {
            free_at: now.saturating_add(RETRY_INTERVAL),
            cause,
        };
        self.send_at = now;
    }

    /// Returns why there is no reply. A member that is down is the reason only if all are.
    pub(super) fn into_cause(self) -> Cause {
        let causes = self.members.into_iter().map(|member| member.cause);
        let best = causes.min_by_key(|cause| match cause.kind() {
            CauseKind::Unreachable | CauseKind::Disconnected => 2,
            CauseKind::Timeout => 1,
            _ => 0,
        });
        best.unwrap_or_else(|| Cause::new(CauseKind::Timeout))
    }
}

/// Returns after how long a reply is late: a third of the time that the request has, within bounds.
pub(super) fn reply_timeout(now: Instant, end: Instant) -> Duration {
    (end.saturating_since(now) / 3).clamp(MIN_REPLY_TIMEOUT, MAX_REPLY_TIMEOUT)
}

/// The longest default of `operation_timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);

const SHORT_REPLY_TIMEOUT: Duration = Duration::from_millis(150);
const MAX_REPLY_TIMEOUT: Duration = Duration::from_millis(500);
const MIN_REPLY_TIMEOUT: Duration = Duration::from_millis(1);

/// The time until a member that has failed is asked again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The longest time between two copies of a request.
const MAX_PAUSE: Duration = Duration::from_secs(12);

/// The default of etcd.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    #[test]
    fn second_member_is_asked_early_unless_the_cluster_is_slow() {
        for (latency, end, second_at) in [
            (5, 1_900, 150),
            (5, 300, 100),
            (200, 1_900, 400),
            (900, 1_900, 1_000),
            (5, 5_000, 500),
        ] {
            let mut schedule =
                Schedule::new(3, 0, Duration::from_millis(latency), at(0), at(end).into());
            schedule.on_sent(0, true, at(0));
            assert_eq!(schedule.next(), Some((1, at(second_at))));
        }
    }

    #[test]
    fn silent_members_get_a_read_once_and_a_write_ever_more_rarely() {
        let sent = |is_write| {
            let mut schedule = Schedule::new(2, 1, Duration::ZERO, at(0), at(60_000).into());
            let mut sent = Vec::new();
            while let Some((member, now)) = schedule.next().filter(|(_, now)| *now < at(60_000)) {
                schedule.on_sent(member, is_write, now);
                sent.push((member, now));
            }
            sent
        };
        assert_eq!(sent(false), [(1, at(0)), (0, at(500))]);
        assert_eq!(sent(true)[2..4], [(1, at(1_000)), (0, at(1_500))]);
        assert!(sent(true).len() < 25);
    }

    #[test]
    fn overdue_call_reaches_all_members_soon_and_then_sends_few_copies() {
        let deadline = Deadline {
            due: at(0),
            end: at(60_000),
        };
        for is_write in [false, true] {
            let mut schedule = Schedule::new(3, 0, Duration::ZERO, at(0), deadline);
            let mut sent = Vec::new();
            while let Some((member, now)) = schedule.next().filter(|(_, now)| *now < deadline.end) {
                schedule.on_sent(member, is_write, now);
                sent.push((member, now));
            }

            assert_eq!(sent[..3], [(0, at(0)), (1, at(500)), (2, at(1_000))]);
            assert!((10..=12).contains(&sent.len()), "{sent:?}");
        }
    }

    #[test]
    fn member_that_is_behind_is_asked_ever_more_rarely() {
        let mut schedule = Schedule::new(1, 0, Duration::ZERO, at(0), at(2_000).into());
        let mut copies = 0;
        while let Some((member, now)) = schedule.next().filter(|(_, now)| *now < at(2_000)) {
            schedule.on_sent(member, true, now);
            schedule.on_overload(member, Cause::new(CauseKind::Server), now);
            copies += 1;
        }
        assert!((7..=8).contains(&copies), "{copies}");
    }

    #[test]
    fn cluster_is_unreachable_only_if_all_members_are() {
        use CauseKind::{Server, Timeout, Unreachable};
        for (errors, expected) in [
            (&[Unreachable][..], Timeout),
            (&[Server, Unreachable], Server),
            (&[Unreachable; 3], Unreachable),
        ] {
            let mut schedule = Schedule::new(3, 0, Duration::ZERO, at(0), at(900).into());
            for (member, kind) in errors.iter().enumerate() {
                assert_eq!(schedule.next(), Some((member, at(0))));
                schedule.on_sent(member, true, at(0));
                schedule.on_error(member, Cause::new(*kind), at(0));
            }
            assert_eq!(schedule.into_cause().kind(), expected);
        }
    }
}
