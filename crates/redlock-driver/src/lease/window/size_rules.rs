//! Decides how many attempts to acquire may be in flight. No I/O.
//!
//! If a server has replied to `n` attempts within the time `took`, it can take `n * target / took`
//! within the time `target` (Little's law). A slow reply alone does not show whether the server is
//! behind, or only slow for each command. So the window shrinks only after a timeout.

use std::time::Duration;

use redlock_core::{Config, Instant};

use crate::request::MAX_WINDOW;

/// The size of a window, and what the replies have shown of the server.
pub(super) struct WindowSize {
    state: SizeState,
    /// Its fraction lets a small window grow and shrink slowly.
    size: f64,
    /// The time of an attempt that waits behind no others of this client.
    round_trip: Duration,
    /// How many single attempts in a row have taken longer than the target.
    slow_rounds: u8,
    /// The last attempt that has got its replies in time.
    last_reply: Option<Sample>,
    /// When the window opens again, unless a further attempt has to wait or fails.
    opens_at: Instant,
    lateness: Lateness,
}

enum SizeState {
    /// Replies take about one round trip. The window admits a burst.
    Open,
    /// Replies have become slower, or a few attempts keep timing out. The window grows only to what
    /// fits into the timeout, until a reply is quick.
    Slowed,
    /// An attempt has timed out. Only a few are sent, until one gets its replies in time.
    Draining,
    /// The window follows the replies, so that they come well within the timeout.
    Adapting(SampleRound),
}

/// One attempt that has ended.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// How many attempts were in flight when it was sent, including itself.
    pub(super) in_flight: usize,
    pub(super) took: Duration,
    pub(super) timeout: Duration,
}

/// An attempt whose nodes have replied after its timeout.
#[derive(Clone, Copy)]
pub(crate) struct LateAttempt {
    pub(crate) sent_at: Instant,
    pub(crate) timed_out_at: Instant,
    /// It could not stay open, so the server has worked in vain.
    pub(crate) is_wasted: bool,
}

/// For how long all replies have been late. A server that does not reply at all is not late.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lateness {
    None,
    /// With the times of the first late attempt.
    Since {
        timed_out_at: Instant,
        replied_at: Instant,
    },
    /// For longer than [`MAX_SLOW_SPELL`], or for two rounds if the second was wasted. It ends when
    /// the window has grown again.
    Lasting,
}

/// The sums of the samples of one window. Single ones vary too much, because replies come in
/// batches.
#[derive(Default)]
struct SampleRound {
    replies: u32,
    in_flight: usize,
    took: Duration,
}

impl WindowSize {
    pub(super) const fn new() -> Self {
        Self {
            state: SizeState::Open,
            size: BURST,
            round_trip: Duration::MAX,
            slow_rounds: 0,
            last_reply: None,
            opens_at: Instant::EPOCH,
            lateness: Lateness::None,
        }
    }

    #[inline]
    pub(super) fn get(&self) -> usize {
        match self.state {
            SizeState::Draining => self.size.min(DRAINING_SIZE) as usize,
            SizeState::Open | SizeState::Slowed | SizeState::Adapting(_) => self.size as usize,
        }
    }

    /// Forgets an overload that is over, so that the next burst does not wait.
    #[inline]
    pub(super) fn open_if_calm(&mut self, now: Instant) {
        if matches!(self.state, SizeState::Open) || now < self.opens_at {
            return;
        }

        self.state = SizeState::Open;
        self.size = self.size.max(BURST);

        // The server has kept up with all calls, so this is its usual time, even if it is slow.
        if let Some(reply) = self.last_reply {
            self.round_trip = reply.took;
        }
    }

    /// Keeps the window from opening, because an attempt with this timeout has waited or failed.
    pub(super) fn postpone_opening(&mut self, now: Instant, timeout: Duration) {
        self.opens_at = now.saturating_add(timeout.saturating_mul(CALM_TIMEOUTS));
    }

    /// Learns from an attempt that has got its replies in time, while `in_flight` had none.
    #[inline]
    pub(super) fn on_reply(&mut self, now: Instant, sample: Sample, in_flight: usize) {
        self.last_reply = Some(sample);

        // An attempt that is alone shows a new round trip, unless the server has a backlog.
        let is_alone = sample.in_flight == 1 && matches!(self.state, SizeState::Open);
        if is_alone || sample.took < self.round_trip {
            self.round_trip = sample.took;
        }
        let is_quick = sample.took - self.round_trip <= sample.timeout / 8;

        match &mut self.state {
            SizeState::Open | SizeState::Slowed if is_quick => {
                self.state = SizeState::Open;
                self.size = self
                    .size
                    .max(MAX_GROWTH * sample.in_flight as f64)
                    .clamp(BURST, MAX_SIZE);
            }
            SizeState::Open if in_flight <= FEW_ATTEMPTS => {}
            SizeState::Open => {
                self.state = SizeState::Slowed;
                self.size = sample.size_for(sample.timeout).max(in_flight as f64);
                self.postpone_opening(now, sample.timeout);
            }
            SizeState::Slowed => self.size = self.size.max(sample.size_for(sample.timeout)),
            SizeState::Draining => self.state = SizeState::Adapting(SampleRound::default()),
            SizeState::Adapting(round) => {
                if let Some(mean) = round.add(sample) {
                    self.adapt(mean);
                }
            }
        }

        // While a fleet pauses, some replies come in time although the overload goes on.
        let is_recovering = self.stays_late() && self.size <= 2.0 * DRAINING_SIZE;
        if !is_recovering {
            self.lateness = Lateness::None;
        }
    }

    /// Learns from an attempt that has timed out, while `in_flight` had no replies.
    pub(super) fn on_timeout(&mut self, now: Instant, sample: Sample, in_flight: usize) {
        // After a long calm, this timeout belongs to another fault.
        if now.saturating_since(self.opens_at) >= MAX_SLOW_SPELL {
            self.lateness = Lateness::None;
        }

        let attempts = sample.in_flight.max(in_flight);
        if attempts > FEW_ATTEMPTS {
            self.shrink();
        }

        // Even a few attempts of each client in a fleet can keep a server late.
        match self.lateness {
            // The window has grown too far since the last late replies.
            Lateness::None if !matches!(self.state, SizeState::Open) => self.shrink(),
            // It has waited in the same stall as the first late attempt. The window has shrunk for
            // that, and must keep the size that has worked before.
            Lateness::Since { replied_at, .. }
                if attempts > FEW_ATTEMPTS && now.saturating_since(replied_at) < sample.took => {}
            Lateness::Since { .. } if attempts > FEW_ATTEMPTS / 2 => self.slow_down(DRAINING_SIZE),
            Lateness::Lasting => self.slow_down(MIN_SIZE),
            Lateness::None | Lateness::Since { .. } => {}
        }
    }

    /// Notes the replies to an attempt that has timed out.
    pub(super) fn on_late_reply(&mut self, now: Instant, attempt: LateAttempt) {
        match self.lateness {
            Lateness::None => {
                self.lateness = Lateness::Since {
                    timed_out_at: attempt.timed_out_at,
                    replied_at: now,
                };
            }
            Lateness::Since {
                timed_out_at,
                replied_at,
            } => {
                // An attempt that was sent before the first late reply has waited in the same stall.
                let is_second_round = attempt.sent_at >= replied_at;
                // If only this lock's timeout is too short for the server, the others keep their room.
                let is_late_for_all = now.saturating_since(attempt.sent_at) >= self.usual_timeout();

                if !is_second_round || !is_late_for_all {
                    return;
                }

                if attempt.is_wasted {
                    self.shrink();
                }

                let has_lasted = now.saturating_since(timed_out_at) >= MAX_SLOW_SPELL;
                if attempt.is_wasted || has_lasted {
                    self.lateness = Lateness::Lasting;
                    self.slow_down(MIN_SIZE);
                }
            }
            Lateness::Lasting => {}
        }
    }

    /// Returns whether the server is late even for the smallest windows.
    #[inline]
    pub(super) const fn stays_late(&self) -> bool {
        matches!(self.lateness, Lateness::Lasting)
    }

    fn usual_timeout(&self) -> Duration {
        match self.last_reply {
            Some(reply) => reply.timeout,
            None => Config::default().operation_timeout(),
        }
    }

    /// Limits the window. The client may be alone at its server, so unless the window has shrunk
    /// before, the next quick reply opens it.
    const fn slow_down(&mut self, size: f64) {
        self.size = self.size.min(size);
        if matches!(self.state, SizeState::Open) {
            self.state = SizeState::Slowed;
        }
    }

    /// Lets only a few attempts in, until one gets its replies in time.
    fn shrink(&mut self) {
        // If the server has only stalled, the size that has worked before is right afterwards.
        let proven = match self.last_reply {
            Some(reply) => reply
                .size_for(self.target(reply.timeout))
                .min(reply.in_flight as f64),
            None => MIN_SIZE,
        };
        self.size = self.size.min(proven.max(DRAINING_SIZE));
        self.state = SizeState::Draining;
    }

    /// Sets the size from the mean of a round.
    fn adapt(&mut self, mean: Sample) {
        let target = self.target(mean.timeout);

        if mean.took <= target {
            self.slow_rounds = 0;

            // Each further acquire brings a release, whose cost shows only later. So the window
            // grows slowly, unless the server is nearly idle.
            let is_idle = mean.took.saturating_sub(self.round_trip) <= mean.timeout / 32;
            let factor = if is_idle { 1.5 } else { 1.0625 };
            let used = self.size.min(mean.in_flight as f64 + 1.0);

            // The factor alone would keep a small window small for seconds, as after a failover.
            // Near the target, one more attempt of each client would be too much for a fleet.
            let has_headroom = mean.took <= self.round_trip / 2 + target / 2;
            let least_step = if has_headroom { 1.0 } else { 0.0 };
            let grown = (used * factor).max(mean.in_flight as f64 + least_step);
            self.size = self.size.max(grown).min(MAX_SIZE);
        } else if mean.in_flight == 1 {
            // The backlog of other clients takes a few rounds to go. If the smallest window is no
            // cure by then, the server has become slow for each command.
            self.slow_rounds += 1;
            if self.slow_rounds == MAX_SLOW_ROUNDS {
                self.slow_rounds = 0;
                self.round_trip = mean.took;
            }
        } else {
            self.size = self.size.min(mean.size_for(target));
        }
    }

    /// Returns how long replies should take: half of the timeout, or for a distant server halfway
    /// between the round trip and the timeout.
    fn target(&self, timeout: Duration) -> Duration {
        // A round trip from the start of a peak includes a wait behind other clients. If that gave
        // them different targets, they would crowd each other out.
        let is_near = self.round_trip <= timeout / 4;
        if is_near {
            return timeout / 2;
        }

        self.round_trip / 2 + timeout / 2
    }
}

impl Sample {
    /// Returns the size of a window whose replies would take `target`.
    fn size_for(self, target: Duration) -> f64 {
        let factor = target.div_duration_f64(self.took).min(MAX_GROWTH);
        (self.in_flight as f64 * factor).clamp(MIN_SIZE, MAX_SIZE)
    }
}

impl SampleRound {
    /// Adds a sample. If that completes the round, returns its mean and begins the next.
    fn add(&mut self, sample: Sample) -> Option<Sample> {
        self.replies += 1;
        self.in_flight += sample.in_flight;
        self.took = self.took.saturating_add(sample.took);

        let replies = self.replies as usize;
        if replies < sample.in_flight {
            return None;
        }

        let mean = Sample {
            in_flight: self.in_flight / replies,
            took: self.took / self.replies,
            timeout: sample.timeout,
        };
        *self = Self::default();
        Some(mean)
    }
}

const MIN_SIZE: f64 = 1.0;

const MAX_SLOW_ROUNDS: u8 = 4;

/// The largest window while the server works off a backlog.
const DRAINING_SIZE: f64 = 2.0;

/// If no more attempts than this are in flight, they are not the cause of late replies.
const FEW_ATTEMPTS: usize = 8;

/// The size of a window without a sign of overload. If the server cannot take such a burst, the
/// acquires and their deletes are wasted once, and renewals wait behind them.
const BURST: f64 = 1_024.0;

const MAX_SIZE: f64 = MAX_WINDOW as f64;

/// A CPU quota or a traffic shaper lets a short burst pass at full speed, so a quick reply justifies
/// only this factor.
const MAX_GROWTH: f64 = 3.0;

/// After this long with nothing but late replies, attempts are sent one by one.
const MAX_SLOW_SPELL: Duration = Duration::from_secs(10);

/// After this many timeouts in which no attempt has waited or failed, an overload is over.
const CALM_TIMEOUTS: u32 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(in_flight: usize, millis: u64) -> Sample {
        Sample {
            in_flight,
            took: Duration::from_millis(millis),
            timeout: Duration::from_millis(500),
        }
    }

    /// Returns the size after a timeout and six rounds of replies, with a round trip of 90 ms.
    fn size_after_replies_in(millis: u64) -> usize {
        let mut size = WindowSize::new();
        size.on_reply(Instant::EPOCH, sample(1, 90), 1);
        size.on_timeout(Instant::EPOCH, sample(20, 500), 20);
        size.on_reply(Instant::EPOCH, sample(1, millis), 1);

        for _ in 0..6 {
            let in_flight = size.get();
            for _ in 0..in_flight {
                size.on_reply(Instant::EPOCH, sample(in_flight, millis), in_flight);
            }
        }
        size.get()
    }

    #[test]
    fn small_window_grows_by_one_in_each_round_unless_it_is_near_the_target() {
        assert_eq!(size_after_replies_in(125), 8);
        assert_eq!(size_after_replies_in(240), 2);
    }

    #[test]
    fn timeout_just_after_the_first_late_reply_of_a_stall_keeps_the_proven_size() {
        let at = |millis| Instant::from_epoch(Duration::from_millis(millis));
        let mut size = WindowSize::new();
        size.on_reply(at(0), sample(150, 300), 150);

        size.on_timeout(at(500), sample(150, 500), 250);
        size.on_late_reply(
            at(600),
            LateAttempt {
                sent_at: at(0),
                timed_out_at: at(500),
                is_wasted: true,
            },
        );
        size.on_timeout(at(601), sample(200, 500), 200);
        size.on_reply(at(602), sample(200, 498), 199);

        assert_eq!(size.get(), 150);
    }

    #[test]
    fn small_burst_to_a_server_that_has_moved_away_leaves_room_for_a_large_one() {
        let mut size = WindowSize::new();
        size.on_reply(Instant::EPOCH, sample(1, 2), 1);

        for sent in 1..=12 {
            size.on_reply(Instant::EPOCH, sample(sent, 200), 13 - sent);
        }
        assert_eq!(size.get(), 1_024);
    }
}
