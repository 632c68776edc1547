//! Decides how many bytes of a queue's calls are in flight. No I/O.
//!
//! What is in flight waits in the buffers of the link and of the server, ahead of each renewal that
//! follows. So the window begins small, and follows what replies show: if the link has carried some
//! bytes in half of the target time, it can carry twice as many in all of it. The target is a
//! little more than the round trip, which leaves most of the timeout for a link that becomes
//! slower.

use std::time::Duration;

/// Counts what is in flight on one runtime.
pub(super) struct Window {
    link: LinkEstimate,
    bytes: usize,
    /// The server's time for what is in flight, where one item counts as 1.
    work: usize,
}

/// What replies have shown of the link and the server. It outlasts a burst of calls.
#[derive(Clone, Copy, Default)]
pub(super) struct LinkEstimate {
    /// How many bytes they take within the target time.
    size: usize,
    /// How far one item may reach beyond `size`. Without that, a window of one item would never
    /// grow to two.
    limit: usize,
    /// The time of a call that waits behind no other.
    round_trip: Option<Duration>,
}

/// The room that one script has in the window.
#[derive(Clone, Copy)]
pub(super) struct Flight {
    bytes: usize,
    work: usize,
    /// The bytes that were in flight before it.
    ahead: usize,
    /// The size of the window when it was sent.
    size: usize,
    timeout: Duration,
}

impl Window {
    pub(super) const fn new(link: LinkEstimate) -> Self {
        Self {
            link,
            bytes: 0,
            work: 0,
        }
    }

    /// Takes room for a script with this many bytes of arguments. Returns `None` if it has to wait.
    pub(super) fn take(&mut self, bytes: usize, timeout: Duration) -> Option<Flight> {
        let size = self.link.size.max(initial_window(timeout));
        let mut flight = Flight {
            bytes: 0,
            work: 0,
            ahead: self.bytes,
            size,
            timeout,
        };

        let is_reserved = self.try_reserve(&mut flight, bytes + SCRIPT_BYTES, SCRIPT_WORK);
        is_reserved.then_some(flight)
    }

    /// Takes room for one more item in the last script. Returns false if it has to wait.
    pub(super) fn extend(&mut self, flight: &mut Flight, bytes: usize) -> bool {
        self.try_reserve(flight, bytes + ITEM_BYTES, 1)
    }

    /// Frees the room of a script that has ended.
    pub(super) const fn free(&mut self, flight: Flight) {
        self.bytes -= flight.bytes;
        self.work -= flight.work;
    }

    /// Learns from a script whose reply has come after `took`.
    pub(super) fn on_reply(&mut self, flight: Flight, took: Duration) {
        self.link.on_reply(flight, took);
    }

    /// Forgets what replies have shown, so that the window begins small again.
    pub(super) fn reset_link(&mut self) {
        self.link = LinkEstimate::default();
    }

    pub(super) const fn link(&self) -> LinkEstimate {
        self.link
    }

    fn try_reserve(&mut self, flight: &mut Flight, bytes: usize, work: usize) -> bool {
        if !self.has_room(flight.size, bytes, work) {
            return false;
        }

        self.bytes += bytes;
        self.work += work;
        flight.bytes += bytes;
        flight.work += work;
        true
    }

    fn has_room(&self, size: usize, bytes: usize, work: usize) -> bool {
        // A call that is larger than the window goes alone.
        if self.bytes == 0 {
            return true;
        }

        let begins_in_window = self.bytes < size;
        let ends_within_limit = self.bytes + bytes <= self.link.limit.max(size);
        let server_has_time = self.work + work <= MAX_WORK;
        begins_in_window && ends_within_limit && server_has_time
    }
}

impl LinkEstimate {
    /// Grows the window if a reply has come within the target time, and shrinks it otherwise.
    fn on_reply(&mut self, flight: Flight, took: Duration) {
        let carried = flight.ahead + flight.bytes;
        let round_trip = self.round_trip.map_or(took, |known| known.min(took));
        let target = target_time(round_trip, flight.timeout);

        if took <= target {
            // A traffic shaper lets a short burst pass at full speed, so the window doubles at
            // most.
            let size = extrapolate(carried, took, target).min(2 * carried);
            self.size = self.size.max(size).min(MAX_WINDOW);

            // An item that reaches beyond the window must still arrive well before its timeout.
            let limit = extrapolate(carried, took, flight.timeout / 4 * 3) + MIN_WINDOW / 2;
            self.limit = self.limit.max(limit);
        } else {
            self.size = self.size.min(extrapolate(flight.size, took, target));
            self.limit = 0;
        }

        // The window always admits a lone item, and the bytes of the initial window. If even these
        // are late, the cause is a slow disk, replica or client, which a small window does not
        // cure. So their time becomes the round trip.
        let is_lone_item = flight.ahead == 0 && flight.work == SCRIPT_WORK;
        let is_least = is_lone_item || carried <= initial_window(flight.timeout);
        self.round_trip = Some(if is_least { took } else { round_trip });
    }
}

/// Returns how long a reply should take: the round trip, and some time in buffers.
fn target_time(round_trip: Duration, timeout: Duration) -> Duration {
    let in_buffers = round_trip.max(timeout / 16);
    let max_in_buffers = timeout.saturating_sub(round_trip) / 4;

    round_trip + in_buffers.min(max_in_buffers)
}

/// Returns how many bytes a link carries in `time`, if it has carried `bytes` in `took`.
fn extrapolate(bytes: usize, took: Duration, time: Duration) -> usize {
    // The factor has a bound because `took` may be zero.
    let factor = time.div_duration_f64(took).min(1e3);
    (bytes as f64 * factor) as usize
}

/// Returns the window for a link that has shown nothing. At 8 kB/s it takes half of the timeout.
fn initial_window(timeout: Duration) -> usize {
    usize::try_from(timeout.as_millis() * 4)
        .unwrap_or(MAX_WINDOW)
        .clamp(MIN_WINDOW, MAX_WINDOW / 64)
}

/// Enough for 7 small calls, or for one script with 60 small items.
const MIN_WINDOW: usize = 2 * 1_024;

/// Enough for 1 Gbit/s with a round trip of 30 ms.
const MAX_WINDOW: usize = 4 * 1_024 * 1_024;

/// Estimates of what is sent besides the arguments: the digest and the keys of a script, and the
/// lengths of an item.
const SCRIPT_BYTES: usize = 256;
const ITEM_BYTES: usize = 16;

/// A script takes the server as long as this many further items in it.
const SCRIPT_WORK: usize = 8;

/// A server runs 1,024 scripts in about 20 ms. A node takes twice as many.
const MAX_WORK: usize = 1_024 * SCRIPT_WORK;

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);

    /// Fills the window with one script, on a link with this many bytes a millisecond. Returns its
    /// items and its milliseconds.
    fn round(window: &mut Window, item: usize, rate: usize, round_trip: usize) -> (usize, usize) {
        let mut flight = window.take(item, TIMEOUT).unwrap();
        let items = 1
            + (0..)
                .take_while(|_| window.extend(&mut flight, item))
                .count();
        let took = round_trip + flight.bytes / rate;
        window.free(flight);
        window
            .link
            .on_reply(flight, Duration::from_millis(took as u64));
        (items, took)
    }

    #[test]
    fn batch_is_in_time_on_each_link_on_which_one_item_is() {
        for (item, rate) in [10, 1_000, 10_000, 60_000]
            .into_iter()
            .flat_map(|item| [10, 100, 200, 12_500].map(|rate| (item, rate)))
        {
            for round_trip in [0, 30, 100, 250]
                .into_iter()
                .filter(|time| time + item / rate < 450)
            {
                let mut window = Window::new(LinkEstimate::default());
                let rounds = [(); 50].map(|()| round(&mut window, item, rate, round_trip));
                assert!(
                    rounds.iter().all(|(_, took)| *took < 500),
                    "{item} {rate} {round_trip}: {rounds:?}"
                );
            }
        }
    }

    #[test]
    fn window_grows_at_a_distance_and_after_the_server_has_become_slow() {
        for (item, round_trip) in [(10, 300), (1_000, 300), (1_000, 60), (60_000, 150)] {
            let mut window = Window::new(LinkEstimate::default());
            round(&mut window, item, 12_500, 1);
            let items = [(); 25].map(|()| round(&mut window, item, 12_500, round_trip).0);
            assert!(items[24] > 10 * items[1], "{item} {round_trip}: {items:?}");
        }
    }

    #[test]
    fn link_may_become_ten_times_narrower() {
        for rate in [100, 1_000, 10_000] {
            let mut window = Window::new(LinkEstimate::default());
            let before = [(); 20].map(|()| round(&mut window, 1_000, rate, 0).1);
            let after = [(); 20].map(|()| round(&mut window, 1_000, rate / 10, 0).1);
            assert!(before[19] >= 30, "{before:?}");
            assert!(after[0] < 600, "{after:?}");
            assert!(
                after[1..].iter().all(|took| *took < 250),
                "{before:?} {after:?}"
            );
        }
    }

    #[test]
    fn largest_call_goes_alone_and_small_ones_are_counted() {
        for (bytes, expected) in [(2 * MAX_WINDOW, 1), (0, 1_024)] {
            let mut window = Window::new(LinkEstimate {
                size: MAX_WINDOW,
                ..LinkEstimate::default()
            });
            assert_eq!(
                std::iter::from_fn(|| window.take(bytes, TIMEOUT)).count(),
                expected
            );
        }
    }
}
