//! A client: its machine, the requests that it may still make, and their deadlines.

use redlock_core::{Event, LeaseMachine, LeaseState, ReleaseOutcome, Ticket};

use crate::action::Request;
use crate::setup::{Plan, Setup, instant, ticks};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Client {
    pub(crate) machine: LeaseMachine,
    acquires_left: u8,
    extensions_left: u8,
    /// The tick by which each open request must end.
    acquire_by: Option<u8>,
    extend_by: Option<u8>,
    release_by: Option<u8>,
    /// The tick at which `hold_at_least` of the last lease, or the span of its hand-over, ends on the fastest clock.
    span_end: Option<u8>,
    /// The same for the last lease that was reported as released.
    pub(crate) promised_span_end: Option<u8>,
    pub(crate) ticket: Option<Ticket>,
}

impl Client {
    pub(crate) fn new(setup: &Setup, client: usize) -> Self {
        Self {
            machine: setup.machine(client),
            acquires_left: setup.plans[client].acquires,
            extensions_left: setup.plans[client].extensions,
            acquire_by: None,
            extend_by: None,
            release_by: None,
            span_end: None,
            promised_span_end: None,
            ticket: None,
        }
    }

    /// Returns the requests that the client may make now.
    pub(crate) fn possible_requests(&self, setup: &Setup, client: usize) -> Vec<Request> {
        let plan = &setup.plans[client];
        let state = self.machine.state();
        let mut possible_requests = Vec::new();
        if matches!(state, LeaseState::Idle | LeaseState::Lost(_))
            && self.acquires_left > 0
            && (!plan.takes_over || self.ticket.is_some())
        {
            possible_requests.push(Request::Acquire);
        }
        if state == LeaseState::Held && self.extend_by.is_none() && self.extensions_left > 0 {
            possible_requests.extend(plan.ttls.iter().map(|ttl| Request::Extend(*ttl)));
        }
        if matches!(state, LeaseState::Held | LeaseState::Lost(_)) && plan.releases {
            possible_requests.push(Request::Release);
        }
        if matches!(
            state,
            LeaseState::Acquiring | LeaseState::Held | LeaseState::Lost(_)
        ) && plan.abandons
        {
            possible_requests.push(Request::Abandon);
        }
        if state == LeaseState::Held
            && plan.hands_over
            && self.extend_by.is_none()
            && self.span_end.is_some()
        {
            possible_requests.push(Request::HandOver);
        }
        if self.machine.awaits_admission() {
            possible_requests.push(Request::Admit);
        }
        if state == LeaseState::Acquiring && plan.waits_in_line {
            possible_requests.push(Request::SkipAttempts(2));
        }
        if state == LeaseState::Held && plan.stops {
            possible_requests.extend([Request::StopHolding, Request::AbandonUnused]);
        }
        possible_requests
    }

    /// Makes a request. Only an extension may be refused, if the lease has expired and its timer was not handled yet.
    pub(crate) fn request(&mut self, setup: &Setup, client: usize, now: u8, request: Request) {
        let plan = &setup.plans[client];
        let at = instant(now);
        match request {
            Request::Acquire => {
                if let Some(micros) = plan.wall_clock {
                    self.machine.set_wall_clock(at, micros);
                }
                match self.ticket.as_ref().filter(|_| plan.takes_over) {
                    Some(ticket) => self.machine.take_over(at, ticket).unwrap(),
                    None if plan.waits_in_line => self
                        .machine
                        .acquire_after_pause(at, plan.patience(now))
                        .unwrap(),
                    None => self.machine.acquire(at, plan.patience(now)).unwrap(),
                }
                if let Some(limit) = plan.awaits_replicas {
                    self.machine.limit_wait_for_replicas(instant(now + limit));
                }

                self.acquires_left -= 1;
                let for_replicas = plan.awaits_replicas.unwrap_or(0);
                self.acquire_by = Some(now + longest_acquire(setup, client) + for_replicas);
            }
            Request::Extend(ttl) => {
                let extended = if plan.hands_over {
                    self.span_end = Some(now + ttl - 1);
                    self.machine.prepare_hand_over(at, ticks(ttl))
                } else {
                    self.machine.extend(at, ticks(ttl))
                };
                if extended.is_ok() {
                    // The extension may have to wait for a renewal that has just begun.
                    let rounds = 1 + u8::from(plan.renewal.is_some());
                    let for_replicas = plan.awaits_replicas.map_or(0, |_| setup.ttl);
                    self.extend_by = Some(now + rounds * setup.timeout + for_replicas);
                }
                self.extensions_left -= 1;
            }
            Request::Release => {
                self.machine.release(at).unwrap();
                self.release_by = Some(now + setup.timeout);
            }
            Request::HandOver => {
                self.ticket = self.machine.hand_over(at).ok();
                self.promised_span_end = self.span_end.filter(|_| self.ticket.is_some());
            }
            Request::Abandon => self.machine.abandon(at),
            Request::AbandonUnused => {
                self.machine.cancel_hold_at_least();
                self.machine.abandon(at);
            }
            Request::Admit => assert!(self.machine.admit(at).is_some()),
            Request::SkipAttempts(span) => self.machine.skip_attempts_until(instant(now + span)),
            Request::StopHolding => self.machine.stop_holding(at),
        }
    }

    /// Records an event. Returns `false` if it ends a request that is not open.
    pub(crate) fn on_event(&mut self, plan: &Plan, now: u8, event: &Event) -> bool {
        match event {
            Event::Acquired { .. } => self.span_end = plan.hold_at_least.map(|span| now + span - 1),
            Event::Released(ReleaseOutcome::Released) => self.promised_span_end = self.span_end,
            Event::ExtendFailed(_) if plan.hands_over => self.span_end = None,
            _ => {}
        }
        match event {
            Event::Acquired { .. } | Event::AcquireFailed(_) => self.acquire_by.take().is_some(),
            Event::Extended { .. } | Event::ExtendFailed(_) => self.extend_by.take().is_some(),
            Event::Released(_) | Event::ReleaseFailed(_) => self.release_by.take().is_some(),
            _ => true,
        }
    }

    /// Returns whether a release is open.
    pub(crate) const fn is_releasing(&self) -> bool {
        self.release_by.is_some()
    }

    /// Returns whether a request has missed its deadline.
    pub(crate) fn is_overdue(&self, now: u8) -> bool {
        [self.acquire_by, self.extend_by, self.release_by]
            .into_iter()
            .flatten()
            .any(|by| by <= now)
    }
}

/// Returns the longest time that an acquire may take: a full operation timeout for each attempt, and the longest pause
/// between two. Hints do not make it longer.
fn longest_acquire(setup: &Setup, client: usize) -> u8 {
    let plan = &setup.plans[client];
    let for_attempts = match plan.time_limit {
        // The first attempt has its full timeout, even if it is made at the end of the wait.
        Some(span) if plan.waits_in_line => span + setup.timeout,
        Some(span) => span.max(setup.timeout),
        None => {
            let pause = (3 * plan.pause).div_ceil(2).max(1);
            plan.attempts * (setup.timeout + pause) - pause
        }
    };
    let for_admission = if plan.waits_for_admission {
        setup.timeout
    } else {
        0
    };
    for_attempts + for_admission
}
