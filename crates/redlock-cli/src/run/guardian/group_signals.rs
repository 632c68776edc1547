//! Matches the signals of `redlock run` with those of its [witness](super::witness).
//!
//! GNU `timeout` signals its child, and then its whole group. So `redlock run` gets one request
//! once or twice, and the witness reports it before, between or after these.
//!
//! The witness is a second process in our group, so a signal that both get was for the whole group.
//! The guardian is the process that signals the command: `Order::Forward` makes it pass a signal
//! on, and `Order::Widen` makes it send that one to the rest of the command's group too.

use std::collections::BTreeMap;

use rustix::process::Signal;
use tokio::time::Instant;

use super::messages::Order;
use crate::run::process::signals::REPEAT_WINDOW;

/// The last request for each signal, by its number.
#[derive(Default)]
pub(crate) struct GroupSignals(BTreeMap<i32, Request>);

struct Request {
    seen_by: SeenBy,
    at: Instant,
}

#[derive(Clone, Copy)]
enum SeenBy {
    Witness,
    Redlock,
    Both,
}

impl GroupSignals {
    /// Takes a signal that `redlock run` has got, and returns the orders for the guardian.
    pub(crate) fn on_received(&mut self, signal: Signal, now: Instant) -> Vec<Order> {
        match self.recent(signal, now) {
            // Without a report of the witness, a second signal counts as a request of its own.
            None | Some(SeenBy::Redlock) => {
                self.note(signal, SeenBy::Redlock, now);
                vec![Order::Forward(signal)]
            }
            Some(SeenBy::Witness) => {
                self.note(signal, SeenBy::Both, now);
                vec![Order::Forward(signal), Order::Widen(signal)]
            }
            Some(SeenBy::Both) => {
                // This is the second copy of a request that is already forwarded and widened. There
                // is no third, so the next such signal is a new request.
                self.0.remove(&signal.as_raw());
                Vec::new()
            }
        }
    }

    /// Takes a signal that the witness has got, and returns the order for the guardian.
    pub(crate) fn on_witnessed(&mut self, signal: Signal, now: Instant) -> Option<Order> {
        match self.recent(signal, now) {
            Some(SeenBy::Redlock) => {
                self.note(signal, SeenBy::Both, now);
                Some(Order::Widen(signal))
            }
            None | Some(SeenBy::Witness | SeenBy::Both) => {
                self.note(signal, SeenBy::Witness, now);
                None
            }
        }
    }

    fn recent(&self, signal: Signal, now: Instant) -> Option<SeenBy> {
        let request = self.0.get(&signal.as_raw())?;
        (now < request.at + REPEAT_WINDOW).then_some(request.seen_by)
    }

    fn note(&mut self, signal: Signal, seen_by: SeenBy, at: Instant) {
        self.0.insert(signal.as_raw(), Request { seen_by, at });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORWARD: Order = Order::Forward(Signal::HUP);
    const WIDEN: Order = Order::Widen(Signal::HUP);

    /// Plays `r` as a signal for `redlock run`, `w` as one for the witness, and `.` as a pause.
    fn orders(events: &str) -> Vec<Order> {
        let mut signals = GroupSignals::default();
        let mut now = Instant::now();
        let mut orders = Vec::new();
        for event in events.chars() {
            match event {
                'r' => orders.extend(signals.on_received(Signal::HUP, now)),
                'w' => orders.extend(signals.on_witnessed(Signal::HUP, now)),
                _ => now += REPEAT_WINDOW,
            }
        }
        orders
    }

    #[test]
    fn signal_of_timeout_is_one_request_in_any_order() {
        for events in ["rw", "wr", "rwr", "wrr"] {
            assert_eq!(orders(events), [FORWARD, WIDEN], "{events}");
        }
    }

    #[test]
    fn separate_requests_are_all_forwarded() {
        assert_eq!(orders("rr"), [FORWARD, FORWARD]);
        assert_eq!(orders("wrwr"), [FORWARD, WIDEN, FORWARD, WIDEN]);
        assert_eq!(orders("wr.r"), [FORWARD, WIDEN, FORWARD]);
        assert_eq!(orders("rwrr"), [FORWARD, WIDEN, FORWARD]);
    }

    #[test]
    fn signal_for_the_witness_alone_changes_nothing() {
        assert_eq!(orders("w.r.w"), [FORWARD]);
    }
}
