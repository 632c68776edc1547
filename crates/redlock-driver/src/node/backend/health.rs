//! Derives the health of a user's connection, a transport or a server in memory from the results of its requests. No I/O.

use std::collections::BTreeMap;
use std::iter;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Quarantine, Reply};

use crate::request::{HealthEvent, HealthTracker, NodeState};
use crate::runtime::{AnyRuntime, Runtime as _, lock};

/// Judges a node by the results of its requests.
///
/// It has no timer. It notices a missing reply when a caller reaches its deadline or gives up, and when the state is read.
pub(super) struct Observer {
    name: Arc<str>,
    tracker: HealthTracker,
    requests: Mutex<DueReplies>,
}

#[derive(Default)]
struct DueReplies {
    last_number: u64,
    /// When the reply to each request is due. A result removes the earlier requests too, because it shows a more recent
    /// state of the node than their timeouts would.
    due: BTreeMap<u64, Instant>,
}

/// A request without a result. Dropping it gives up the reply.
pub(super) struct Expected {
    observer: Arc<Observer>,
    runtime: AnyRuntime,
    /// `None` once it has a result.
    number: Option<u64>,
    /// It has too little time for a timeout to mean anything, as the last attempt of a wait may have.
    is_short: bool,
}

impl Observer {
    pub(super) fn new(name: Arc<str>) -> Arc<Self> {
        Arc::new(Self {
            name,
            tracker: HealthTracker::default(),
            requests: Mutex::default(),
        })
    }

    /// Notes a request, whose reply is due at its deadline, but not before `reply_timeout` is over. Returns `None` if that has passed.
    pub(super) fn expect(
        self: &Arc<Self>,
        runtime: &AnyRuntime,
        now: Instant,
        deadline: Instant,
        reply_timeout: Duration,
    ) -> Option<Expected> {
        let due = Some(deadline.max(now.saturating_add(reply_timeout))).filter(|due| now < *due)?;
        let mut requests = lock(&self.requests);
        let number = requests.last_number + 1;
        requests.last_number = number;
        requests.due.insert(number, due);
        let is_short = deadline.saturating_since(now) < reply_timeout / 2;
        Some(Expected {
            observer: Arc::clone(self),
            runtime: runtime.clone(),
            number: Some(number),
            is_short,
        })
    }

    /// Reports the node as down if the reply to its oldest request is overdue.
    pub(super) fn handle_timeout(&self, now: Instant) {
        self.update(|due| {
            let overdue =
                iter::from_fn(|| Some(due.first_entry().filter(|it| now >= *it.get())?.remove()));
            self.on_silence(overdue.min()?)
        });
    }

    pub(super) fn state(&self, now: Instant, quarantine: Option<Quarantine>) -> NodeState {
        self.handle_timeout(now);
        quarantine.inspect(|quarantine| self.tracker.set_quarantine(now, quarantine));
        self.tracker.state(now)
    }

    fn on_silence(&self, due: Instant) -> Option<HealthEvent> {
        self.tracker.on_down(due, Cause::new(CauseKind::Timeout))
    }

    fn update(&self, change: impl FnOnce(&mut BTreeMap<u64, Instant>) -> Option<HealthEvent>) {
        let event = change(&mut lock(&self.requests).due);
        event.inspect(|event| event.log(&self.name));
    }
}

impl Expected {
    pub(super) fn on_result(mut self, result: &Result<Reply, Fault>) {
        let Some(number) = self.number.take() else {
            return;
        };
        let (now, observer) = (self.runtime.now(), &self.observer);
        observer.update(|all| {
            let due = all.remove(&number)?;
            let event = match result.as_ref().map_err(Fault::cause) {
                Ok(_) if now > due => observer.on_silence(due),
                Ok(reply) => observer.tracker.on_reply(now, reply),
                Err(cause) => match cause.kind() {
                    // These requests were not sent.
                    CauseKind::Overloaded | CauseKind::Closed | CauseKind::Quarantined => {
                        return None;
                    }
                    CauseKind::Timeout if self.is_short => return None,
                    CauseKind::NoScripts | CauseKind::NotCounted | CauseKind::NotReplicated => {
                        observer.tracker.on_connected(now)
                    }
                    _ => observer.tracker.on_down(now.min(due), cause.clone()),
                },
            };
            while let Some(earlier) = all.first_entry().filter(|it| *it.key() < number) {
                earlier.remove();
            }
            event
        });
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let now = self.runtime.now();
        self.observer.update(|all| {
            self.observer
                .on_silence(all.remove(&number).filter(|due| now >= *due)?)
        });
    }
}
