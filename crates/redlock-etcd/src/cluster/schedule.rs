//! Chooses which member gets a request next, and when.

use std::time::Duration;

use redlock_driver::{Cause, CauseKind, Instant};

/// The order and the times in which the members are asked for one request.
pub(super) struct Schedule {
    members: Vec<MemberState>,
    start: Instant,
    reply_timeout: Duration,
    /// The member that is preferred for the next copy of the request.
    next: usize,
    /// No member is asked before this time.
    send_at: Instant,
}

#[derive(Clone)]
struct MemberState {
    /// When it may be asked. `None` until it has replied.
    free_at: Option<Instant>,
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
        end: Instant,
    ) -> Self {
        // A frozen member must not cost a call a large part of the default timeout.
        let mut reply_timeout = reply_timeout(now, end);
        if end.saturating_since(now) <= DEFAULT_TIMEOUT {
            reply_timeout = reply_timeout.min(SHORT_REPLY_TIMEOUT);
        }

        // If the cluster is slow as a whole, early copies would only add to its load.
        let reply_timeout = reply_timeout.max(ELECTION_TIMEOUT.min(2 * latency));

        let not_asked = MemberState {
            free_at: Some(now),
            cause: Cause::new(CauseKind::Timeout),
        };

        Self {
            members: vec![not_asked; members],
            start: now,
            reply_timeout,
            next: first,
            send_at: now,
        }
    }

    /// Returns how long a member may take to reply before another one is asked too.
    pub(super) const fn reply_timeout(&self) -> Duration {
        self.reply_timeout
    }

    /// Returns the member to ask next, and when. `None` if all of them have the request.
    pub(super) fn next(&self) -> Option<(usize, Instant)> {
        (self.next..self.members.len())
            .chain(0..self.next)
            .filter_map(|member| Some((member, self.members[member].free_at?.max(self.send_at))))
            .min_by_key(|(_, at)| *at)
    }

    /// Notes that a member was asked.
    ///
    /// A member that has passed a write on to a dead leader says so only after 7 s. So a write is
    /// sent to it again. The pauses grow, so that a slow cluster gets few copies.
    pub(super) fn on_sent(&mut self, member: usize, is_write: bool, now: Instant) {
        let silence = ELECTION_TIMEOUT.max(now.saturating_since(self.start) / 2);
        self.members[member].free_at = is_write.then(|| now.saturating_add(silence));
        self.next = (member + 1) % self.members.len();
        self.send_at = now.saturating_add(self.reply_timeout);
    }

    /// Notes that a member has failed. The next one is asked at once, and this one again after a
    /// pause.
    pub(super) fn on_error(&mut self, member: usize, cause: Cause, now: Instant) {
        self.members[member] = MemberState {
            free_at: Some(now.saturating_add(RETRY_INTERVAL)),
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
            let mut schedule = Schedule::new(3, 0, Duration::from_millis(latency), at(0), at(end));
            schedule.on_sent(0, true, at(0));
            assert_eq!(schedule.next(), Some((1, at(second_at))));
        }
    }

    #[test]
    fn silent_members_get_a_read_once_and_a_write_ever_more_rarely() {
        let sent = |is_write| {
            let mut schedule = Schedule::new(2, 1, Duration::ZERO, at(0), at(60_000));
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
    fn cluster_is_unreachable_only_if_all_members_are() {
        use CauseKind::{Server, Timeout, Unreachable};
        for (errors, expected) in [
            (&[Unreachable][..], Timeout),
            (&[Server, Unreachable], Server),
            (&[Unreachable; 3], Unreachable),
        ] {
            let mut schedule = Schedule::new(3, 0, Duration::ZERO, at(0), at(900));
            for (member, kind) in errors.iter().enumerate() {
                assert_eq!(schedule.next(), Some((member, at(0))));
                schedule.on_sent(member, true, at(0));
                schedule.on_error(member, Cause::new(*kind), at(0));
            }
            assert_eq!(schedule.into_cause().kind(), expected);
        }
    }
}
