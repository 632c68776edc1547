//! Derives the health of a user's connection, a transport or a server in memory from the results of
//! its requests. No I/O.

use std::collections::BTreeMap;
use std::future::pending;
use std::mem::{self, DropGuard};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select;
use redlock_core::{Cause, CauseKind, Fault, Instant, Quarantine, Reply};

use crate::request::{HealthEvent, HealthTracker, NodeState, ReplyTime};
use crate::runtime::{AnyRuntime, Runtime as _, lock, timeout};

/// Judges a node by the results of its requests.
///
/// It has no timer for replies. It notices a missing one when a caller reaches its deadline or gives
/// up, and when the state is read.
#[derive(Default)]
pub(super) struct Observer {
    name: Arc<str>,
    tracker: HealthTracker,
    requests: Mutex<DueReplies>,
    /// Whether a task waits for the end of the incident.
    awaits_end: AtomicBool,
}

#[derive(Default)]
struct DueReplies {
    last_number: u64,
    /// When the reply to each request is due. A result removes the earlier requests too, because it
    /// shows a more recent state of the node than their timeouts would.
    due: BTreeMap<u64, Instant>,
    /// The number of the newest request when the node last replied in time.
    newest_at_reply: u64,
}

impl DueReplies {
    /// Returns whether the timeout of this request, which has been removed, is an outage.
    ///
    /// A node that has replied since the request was sent may be only busy. It may also have frozen
    /// after that reply, so another request must be left to show which.
    fn is_outage(&self, number: u64) -> bool {
        number > self.newest_at_reply || self.due.is_empty()
    }
}

/// A request without a result. Dropping it gives up the reply.
pub(super) struct Expected {
    observer: Arc<Observer>,
    runtime: AnyRuntime,
    sent_at: Instant,
    /// `None` once it has a result.
    number: Option<u64>,
    /// It has too little time for a timeout to mean anything, as the last attempt of a wait may
    /// have, or the runtime has had too few turns.
    is_short: bool,
}

impl Observer {
    pub(super) fn new(name: Arc<str>) -> Arc<Self> {
        Arc::new(Self {
            name,
            ..Self::default()
        })
    }

    /// Notes a request, whose reply is due at its deadline, but not before `reply_timeout` is over.
    /// Returns `None` if that has passed.
    pub(super) fn expect(
        self: &Arc<Self>,
        runtime: &AnyRuntime,
        now: Instant,
        deadline: Instant,
        reply_timeout: Duration,
    ) -> Option<Expected> {
        self.end_incident_if_over(now);

        let due = deadline.max(now.saturating_add(reply_timeout));
        if due <= now {
            return None;
        }

        let mut requests = lock(&self.requests);
        let number = requests.last_number + 1;
        requests.last_number = number;
        requests.due.insert(number, due);

        // The last attempt of a wait may have very little time. Its timeout says nothing about the
        // node.
        let is_short = deadline.saturating_since(now) < reply_timeout / 2;
        Some(Expected {
            observer: Arc::clone(self),
            runtime: runtime.clone(),
            sent_at: now,
            number: Some(number),
            is_short,
        })
    }

    /// Reports the node as down if the reply to its oldest request is overdue.
    pub(super) fn handle_timeout(&self, now: Instant) {
        self.update(|requests| {
            let mut silent_since = None;
            while let Some(oldest) = requests.due.first_entry()
                && now >= *oldest.get()
            {
                let (number, due) = oldest.remove_entry();
                if requests.is_outage(number) && silent_since.is_none_or(|since| due < since) {
                    silent_since = Some(due);
                }
            }

            self.on_silence(silent_since?)
        });
        self.end_incident_if_over(now);
    }

    pub(super) fn reply_time(&self) -> Option<ReplyTime> {
        self.tracker.reply_time()
    }

    pub(super) fn state(&self, now: Instant, quarantine: Option<Quarantine>) -> NodeState {
        self.handle_timeout(now);
        if let Some(quarantine) = &quarantine {
            self.tracker.set_quarantine(now, quarantine);
        }
        self.tracker.state(now)
    }

    /// Passes the result of a request to the tracker. A reply after `due` counts as a timeout.
    fn on_result(
        &self,
        now: Instant,
        due: Instant,
        result: &Result<Reply, Fault>,
    ) -> Option<HealthEvent> {
        match result {
            Ok(_) if now > due => self.on_silence(due),
            Ok(reply) => self.tracker.on_reply(now, reply),
            Err(fault) => match fault.cause().kind() {
                // These faults come from a reply of the server.
                CauseKind::NoScripts | CauseKind::NotCounted | CauseKind::NotReplicated => {
                    self.tracker.on_connected(now)
                }
                // The server has not replied. The outage began when the reply was due, at the
                // latest.
                _ => self.tracker.on_down(now.min(due), fault.cause().clone()),
            },
        }
    }

    fn end_incident_if_over(&self, now: Instant) {
        if let Some(event) = self.tracker.handle_timeout(now) {
            event.log(&self.name);
        }
    }

    fn on_silence(&self, due: Instant) -> Option<HealthEvent> {
        self.tracker.on_down(due, Cause::new(CauseKind::Timeout))
    }

    /// Changes the requests under their lock, and logs the resulting event outside it. Returns
    /// whether the node has just recovered.
    fn update(&self, change: impl FnOnce(&mut DueReplies) -> Option<HealthEvent>) -> bool {
        let Some(event) = change(&mut lock(&self.requests)) else {
            return false;
        };

        event.log(&self.name);
        matches!(event, HealthEvent::Recovered(_))
    }

    /// Logs the node as back when its incident ends, because no further request may come to notice
    /// that. If the runtime stops first, the node is logged as back then.
    #[cold]
    fn await_end_of_incident(self: &Arc<Self>, runtime: &AnyRuntime) {
        if self.awaits_end.swap(true, Ordering::Relaxed) {
            return;
        }

        let observer = DropGuard::new(Arc::clone(self), |observer| {
            observer.awaits_end.store(false, Ordering::Relaxed);
            if let Some(ends_at) = observer.tracker.incident_ends_at() {
                observer.end_incident_if_over(ends_at);
            }
        });

        let clock = runtime.clone();
        let _ = runtime.spawn(async move {
            while let Some(ends_at) = observer.tracker.incident_ends_at() {
                clock.sleep_until(ends_at).await;
                observer.end_incident_if_over(ends_at);
            }
        });
    }
}

impl Expected {
    /// Waits for a result that has to pass through other tasks. It is not due before the runtime
    /// has had the turns for that, so that a busy client does not report its node as down.
    pub(super) async fn allow_turns<T>(&mut self, result: impl Future<Output = T>) -> T {
        let turns = async {
            self.count_turns().await;
            pending().await
        };
        select(pin!(result), pin!(turns)).await.factor_first().0
    }

    async fn count_turns(&mut self) {
        let never = Instant::from_epoch(Duration::MAX);
        let Some(due) = self.replace_due(never) else {
            return;
        };
        let is_short = mem::replace(&mut self.is_short, true);

        // On an idle runtime, the turns take a quarter of the request's time at most.
        let quarter = due.saturating_since(self.runtime.now()) / 4;

        // The caller makes the first poll, perhaps in a runtime that has stopped, whose timers panic.
        timeout::yield_now().await;
        for _ in (1..=TURNS).take_while(|&turns| TURN * turns <= quarter) {
            let next = self.runtime.now().saturating_add(TURN);
            self.runtime.sleep_until(next).await;
        }

        self.is_short = is_short;
        self.replace_due(due);
    }

    /// Sets when the reply is due, and returns the previous time. `None` if the request is gone.
    fn replace_due(&self, due: Instant) -> Option<Instant> {
        let mut requests = lock(&self.observer.requests);
        Some(mem::replace(requests.due.get_mut(&self.number?)?, due))
    }

    /// Updates the health of the node with the result of this request.
    pub(super) fn on_result(mut self, result: &Result<Reply, Fault>) {
        let Some(number) = self.number.take() else {
            return;
        };
        let now = self.runtime.now();

        if result.is_ok() {
            let took = now.saturating_since(self.sent_at);
            self.observer.tracker.on_reply_time(now, took);
        }

        let has_recovered = self.observer.update(|requests| {
            // The request is gone if it has timed out, or a later one has a result.
            let due = requests.due.remove(&number)?;
            if let Err(fault) = result
                && !self.is_about_node(fault.cause())
            {
                return None;
            }

            let is_late = match result {
                Ok(_) => now > due,
                Err(fault) => fault.cause().kind() == CauseKind::Timeout,
            };
            if is_late && !requests.is_outage(number) {
                return None;
            }
            if result.is_ok() && !is_late {
                requests.newest_at_reply = requests.last_number;
            }

            // This result is more recent than the timeouts of earlier requests would be.
            while let Some(oldest) = requests.due.first_entry()
                && *oldest.key() < number
            {
                oldest.remove();
            }
            self.observer.on_result(now, due, result)
        });

        if has_recovered {
            self.observer.await_end_of_incident(&self.runtime);
        }
    }

    /// Returns whether this failure of the request says anything about its node.
    fn is_about_node(&self, cause: &Cause) -> bool {
        match cause.kind() {
            // These requests were not sent.
            CauseKind::Overloaded | CauseKind::Closed | CauseKind::Quarantined => false,
            CauseKind::Timeout => !self.is_short,
            _ => true,
        }
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let now = self.runtime.now();

        self.observer.update(|requests| {
            let due = requests.due.remove(&number)?;
            // A caller that gives up early shows nothing about the node.
            if now < due || !requests.is_outage(number) {
                return None;
            }
            self.observer.on_silence(due)
        });
    }
}

/// How many turns of the runtime a command on etcd may need: up to three for each of its requests,
/// and for a login.
const TURNS: u32 = 12;
/// The sleep by which one turn is counted.
const TURN: Duration = Duration::from_millis(25);
