//! The bytes of one direction of a connection, and when they may be delivered.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The two directions of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// From the client to the server.
    Requests,
    /// From the server to the client.
    Replies,
}

/// The switches for one direction of all connections.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    pub(super) hold: bool,
    pub(super) delay: Duration,
}

/// How one direction of a connection ends after a limited number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The whole connection is reset, as after a crash of the host: both sides get `RST`.
    Reset,
    /// No more bytes are delivered in this direction, and no end. The other direction still works.
    Silence,
}

/// The next action for a queue.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Deliver these bytes.
    Deliver(Vec<u8>),
    /// Deliver the end of the stream. This is the last step.
    End,
    /// Reset the connection. This is the last step.
    Reset,
    /// Wait until this time, or until a change.
    WaitUntil(Instant),
    /// Wait for a change.
    Wait,
}

/// The bytes that are not delivered yet in one direction of a connection.
#[derive(Debug, Default)]
pub(super) struct ByteQueue {
    /// Bytes with their time of arrival.
    queue: VecDeque<(Instant, Vec<u8>)>,
    queued_bytes: usize,
    /// When the source ended.
    ended: Option<Instant>,
    mode: Mode,
    /// How many more bytes to deliver, and what follows.
    limit: Option<(usize, Cut)>,
}

/// Whether the bytes of a queue are delivered or discarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Deliver,
    /// The bytes are discarded, and the end is delivered.
    Discard,
    /// The bytes and the end are discarded.
    Silence,
}

impl ByteQueue {
    /// Adds bytes that have arrived.
    pub(super) fn push(&mut self, now: Instant, bytes: &[u8]) {
        if self.mode == Mode::Deliver {
            self.queued_bytes += bytes.len();
            self.queue.push_back((now, bytes.to_vec()));
        }
    }

    /// Marks the end of the stream.
    pub(super) fn end(&mut self, now: Instant) {
        self.ended.get_or_insert(now);
    }

    /// Discards all present and later bytes, but not the end.
    pub(super) fn discard(&mut self) {
        if self.mode == Mode::Deliver {
            self.mode = Mode::Discard;
        }
        self.clear();
    }

    /// Discards all present and later bytes, and the end too.
    pub(super) fn silence(&mut self) {
        self.mode = Mode::Silence;
        self.clear();
    }

    /// Limits the number of bytes that are still delivered.
    pub(super) fn limit(&mut self, bytes: usize, cut: Cut) {
        self.limit = Some((bytes, cut));
    }

    /// Returns the next step under `rules`, and removes the bytes that are to be delivered.
    pub(super) fn next(&mut self, now: Instant, rules: Rules) -> Step {
        if rules.hold || self.mode == Mode::Silence {
            return Step::Wait;
        }
        // The end has its own time of arrival, and is delayed from then.
        let Some(arrived) = self
            .queue
            .front()
            .map(|(arrived, _)| *arrived)
            .or(self.ended)
        else {
            return Step::Wait;
        };
        let due = arrived + rules.delay;
        if due > now {
            return Step::WaitUntil(due);
        }
        let Some((arrived, mut bytes)) = self.queue.pop_front() else {
            return Step::End;
        };
        self.queued_bytes -= bytes.len();
        match &mut self.limit {
            Some((0, Cut::Reset)) => return Step::Reset,
            Some((0, Cut::Silence)) => {
                self.silence();
                return Step::Wait;
            }
            Some((left, _)) => {
                if bytes.len() > *left {
                    let beyond = bytes.split_off(*left);
                    self.queued_bytes += beyond.len();
                    self.queue.push_front((arrived, beyond));
                }
                *left -= bytes.len();
            }
            None => {}
        }
        Step::Deliver(bytes)
    }

    /// Whether it is full. Nothing is read from the source then.
    pub(super) fn is_full(&self) -> bool {
        self.queued_bytes >= MAX_QUEUED_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn clear(&mut self) {
        self.queue.clear();
        self.queued_bytes = 0;
    }
}

/// The size at which a queue is full. The last read may exceed it.
const MAX_QUEUED_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::harness::util::clock::now;

    const OPEN: Rules = Rules {
        hold: false,
        delay: Duration::ZERO,
    };
    const HELD: Rules = Rules {
        hold: true,
        delay: Duration::ZERO,
    };
    const SLOW: Rules = Rules {
        hold: false,
        delay: Duration::from_secs(9),
    };

    fn deliver(bytes: &[u8]) -> Step {
        Step::Deliver(bytes.to_vec())
    }

    #[test]
    fn bytes_are_delivered_in_order_before_the_end() {
        let (mut queue, t) = (ByteQueue::default(), now());
        assert_eq!(queue.next(t, OPEN), Step::Wait);
        queue.push(t, b"a");
        queue.push(t, b"b");
        queue.end(t);
        assert_eq!(queue.next(t, OPEN), deliver(b"a"));
        assert_eq!(queue.next(t, OPEN), deliver(b"b"));
        assert!(queue.is_empty());
        assert_eq!(queue.next(t, OPEN), Step::End);
    }

    #[test]
    fn held_queue_keeps_bytes_and_end() {
        let (mut queue, t) = (ByteQueue::default(), now());
        queue.push(t, b"a");
        queue.end(t);
        assert_eq!(queue.next(t, HELD), Step::Wait);
        assert_eq!(queue.next(t, OPEN), deliver(b"a"));
        assert_eq!(queue.next(t, HELD), Step::Wait);
        assert_eq!(queue.next(t, OPEN), Step::End);
    }

    #[test]
    fn delay_starts_at_the_arrival() {
        let (mut queue, t) = (ByteQueue::default(), now());
        queue.push(t, b"a");
        queue.end(t + Duration::from_secs(1));
        let (due, end_due) = (t + Duration::from_secs(9), t + Duration::from_secs(10));
        assert_eq!(queue.next(t, SLOW), Step::WaitUntil(due));
        assert_eq!(queue.next(due, SLOW), deliver(b"a"));
        assert_eq!(queue.next(due, SLOW), Step::WaitUntil(end_due));
        assert_eq!(queue.next(end_due, SLOW), Step::End);
    }

    #[test]
    fn bytes_are_delivered_when_the_delay_ends() {
        let (mut queue, t) = (ByteQueue::default(), now());
        queue.push(t, b"a");
        assert_matches!(queue.next(t, SLOW), Step::WaitUntil(_));
        assert_eq!(queue.next(t, OPEN), deliver(b"a"));
    }

    #[test]
    fn discarding_lane_passes_only_the_end() {
        let (mut queue, t) = (ByteQueue::default(), now());
        queue.push(t, b"a");
        queue.discard();
        queue.push(t, b"b");
        assert_eq!(queue.next(t, OPEN), Step::Wait);
        queue.end(t);
        assert_eq!(queue.next(t, OPEN), Step::End);
    }

    #[test]
    fn silenced_lane_passes_nothing() {
        let (mut queue, t) = (ByteQueue::default(), now());
        queue.push(t, b"a");
        queue.silence();
        queue.discard();
        queue.end(t);
        assert_eq!(queue.next(t, OPEN), Step::Wait);
    }

    #[test]
    fn limit_is_exact() {
        for (cut, last) in [(Cut::Reset, Step::Reset), (Cut::Silence, Step::Wait)] {
            let (mut queue, t) = (ByteQueue::default(), now());
            queue.limit(3, cut);
            queue.push(t, b"ab");
            assert_eq!(queue.next(t, OPEN), deliver(b"ab"));
            assert_eq!(
                queue.next(t, OPEN),
                Step::Wait,
                "the cut comes at the next byte"
            );
            queue.push(t, b"cde");
            assert_eq!(queue.next(t, HELD), Step::Wait);
            assert_eq!(queue.next(t, OPEN), deliver(b"c"));
            assert_eq!(queue.next(t, OPEN), last);
            queue.push(t, b"f");
            queue.end(t);
            assert_ne!(queue.next(t, OPEN), deliver(b"f"));
        }
    }

    #[test]
    fn queue_is_bounded() {
        let (mut queue, t) = (ByteQueue::default(), now());
        queue.push(t, &vec![0; MAX_QUEUED_BYTES - 1]);
        assert!(!queue.is_full());
        queue.push(t, b"a");
        assert!(queue.is_full());
        queue.next(t, OPEN);
        assert!(!queue.is_full());
        queue.push(t, &vec![0; MAX_QUEUED_BYTES]);
        queue.discard();
        assert!(!queue.is_full());
    }
}
