//! Uses a connection that was idle, or has stalled. It may be slow, or a device on the way may have dropped it without
//! closing it. So it is given up only when another one is open before it has replied.
//!
//! If the first reply on an idle connection takes long, another connection is opened. Requests that can go on there are written at once:
//!
//! - An acquire fails as stale when the new connection has replied first. Its lease repeats it with a new token.
//! - The release of a dropped lease is copied to the new connection.
//!
//! Other requests wait for the reply to a probe. A second release could not tell whether the lease was lost, an
//! extension with an unknown result would limit the ttl of all later ones, and a take-over or a script of a queue would
//! find its own work done.

use std::time::Duration;

use redlock_core::Instant;

use super::machine::{Dial, NodeMachine, Phase};
use super::pipeline::{Answer, Entry, Liveness, Pipeline};
use super::reconnect::LIFETIME;
use crate::redis::connect::{CONNECT_TIMEOUT, backoff};
use crate::request::{Request, RequestId, Role};

/// How long a node with TLS waits for a late reply before it opens another connection: as long as its server has lately
/// taken for a dial, or twice as long as for a reply.
///
/// A server that is busy with handshakes replies late. If each late reply caused a handshake, it would stay busy.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    /// The longest time of the last [`LIFETIME`], and when it stops counting.
    longest: Option<(Duration, Instant)>,
}

impl Patience {
    pub(super) fn note(&mut self, now: Instant, time: Duration) {
        let time = time.min(backoff::BACKGROUND);
        if time >= self.at(now) {
            self.longest = Some((time, now.saturating_add(LIFETIME)));
        }
    }

    fn at(&self, now: Instant) -> Duration {
        self.longest
            .filter(|(_, end)| now < *end)
            .map_or(Duration::ZERO, |(time, _)| time)
    }
}

impl<S> NodeMachine<S> {
    /// Returns how long a dial is put off while a reply is late.
    pub(super) fn patience(&self, now: Instant) -> Duration {
        self.patience
            .map_or(Duration::ZERO, |patience| patience.at(now))
    }

    /// Returns the place among the retired connections of the one that was in use last, if no other has taken its place
    /// and its reply is missing.
    pub(super) fn stalled(&self) -> Option<usize> {
        let last = self.retired.last().filter(|_| self.current.is_none())?;
        (last.generation == self.last_generation && last.expects_reply())
            .then(|| self.retired.len() - 1)
    }

    /// Uses the stalled connection again, because it has replied.
    pub(super) fn revive(&mut self, now: Instant) {
        self.current = self.retired.pop();
        self.current.iter_mut().for_each(Pipeline::revive);
        self.failures = 0;
        self.resume(now);
    }

    /// Begins the test of the current connection.
    pub(super) fn begin_test(&mut self, now: Instant, request: &Request) {
        let patience = self.patience(now);
        let Some(connection) = &mut self.current else {
            return;
        };
        connection.liveness = Liveness::Untested;
        let until = now.saturating_add(CONNECT_TIMEOUT);
        self.phase = Phase::Testing {
            until,
            dial_failure: None,
            has_probe: false,
        };
        if self.dial != Dial::Running {
            let lead = (request.deadline.saturating_since(now) / 4).min(LEAD);
            self.dial_at(now, now.saturating_add(lead.max(patience)));
        } else {
            self.dialled_at = now;
            self.wake_at(now.saturating_add(self.connect_timeout));
        }
    }

    /// Sends a probe if this request must not be written before the end of the test. Later requests wait behind it.
    pub(super) fn probe_for(&mut self, request: &Request, urgent: bool) {
        let goes_at_once = match request.role {
            Role::Acquire => {
                !request.is_repair
                    && request
                        .details
                        .as_ref()
                        .is_none_or(|it| it.overridden.is_none())
            }
            Role::Release => urgent,
            Role::Extend | Role::Other => false,
        };
        if let (
            Phase::Testing {
                has_probe: has_probe @ false,
                ..
            },
            Some(connection),
            false,
        ) = (&mut self.phase, &mut self.current, goes_at_once)
        {
            *has_probe = true;
            connection.push(probe(request));
        }
    }

    /// Gives a new connection the releases of the untested ones before it, and a probe for their acquires. The probe is
    /// needed because a slow server accepts connections too.
    pub(super) fn race_untested(&mut self, now: Instant) {
        let untested = self
            .retired
            .iter_mut()
            .filter(|it| it.liveness == Liveness::Untested);
        let (mut copies, mut test) = (Vec::new(), None);
        for entry in untested
            .flat_map(Pipeline::entries_mut)
            .filter(|entry| entry.sink.is_some())
        {
            if entry.is_open_release() {
                copies.push(entry.copy_after_timeout());
            } else if entry.request.role == Role::Acquire {
                test.get_or_insert_with(|| probe(&entry.request));
            }
        }
        if let (Some(test), Some(connection)) = (test, &mut self.current) {
            connection.push(test);
        }
        for copy in copies {
            self.repeat_later(now, copy, false);
        }
    }

    /// Gives up the untested connections, because the current one has replied.
    pub(super) fn fail_untested(&mut self) {
        for connection in self
            .retired
            .iter_mut()
            .filter(|it| it.liveness == Liveness::Untested)
        {
            let failed =
                connection.mark_stale(|acquire| self.releases.first_repeat(acquire).give_up_at);
            self.replies
                .extend(failed.into_iter().filter_map(Answer::finish));
            self.timer = connection
                .entries()
                .filter_map(|entry| entry.timeout)
                .chain(self.timer)
                .min();
        }
    }
}

fn probe<S>(request: &Request) -> Entry<S> {
    Entry::new(RequestId::default(), request.to_probe(), None)
}

/// How long the first reply may take before another connection is opened. A round trip to most servers is shorter.
const LEAD: Duration = Duration::from_millis(100);
