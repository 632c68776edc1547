//! Decides which resource of a pool is tried next, and by which caller. No clock and no I/O.
//!
//! One *scan* goes round the pool for all callers. It pauses after one round, and goes on at each `retry_delay`, or rarely
//! if all resources are watched.
//! A resource that is reported as free is tried at once. Each attempt goes to the earliest caller that has none, so the
//! number of commands does not grow with the number of callers that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;
use std::time::Duration;

use redlock_core::NotAcquired;

use crate::runtime::WakeOnDrop;
use crate::wait::times::MOMENT;

#[derive(Debug, Default)]
pub(super) struct Search {
    size: usize,
    /// The resource at which the scan stands.
    position: usize,
    /// Has no divisor in common with `size`, so that a round reaches each resource.
    stride: usize,
    /// How many more resources the scan tries before it pauses.
    pub(super) budget: usize,
    /// Resources whose attempt was cancelled or had a fault. The scan tries them first.
    again: BTreeSet<usize>,
    /// Resources that are reported as free.
    free: BTreeSet<usize>,
    in_flight: usize,
    /// How many attempts have a result.
    pub(super) results: usize,
    /// The scan has come to a pause at least once.
    pub(super) has_paused: bool,
    /// The nodes cannot be reached, so nothing is tried before the next tick.
    is_unreachable: bool,
    refusal: Option<NotAcquired>,
    /// The last failure that was no refusal, until its resource has another result.
    fault: Option<(usize, NotAcquired)>,
    /// The longest random delay before a free resource is reported. All waiting processes see the same release, and
    /// would split the votes. So it grows while others are faster.
    pub(super) backoff: Duration,
    retry_delay: Duration,
    /// The callers that have no attempt.
    pub(super) idle: BTreeMap<u64, Waker>,
    /// The callers whose time is over, and which wait for the end of a round.
    pub(super) overdue: BTreeMap<u64, Waker>,
    last_number: u64,
}

/// A resource to try.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) index: usize,
    is_reported: bool,
}

pub(super) enum AttemptResult {
    Acquired,
    Failed(NotAcquired),
    /// A failure that all other resources would have too.
    Unreachable(NotAcquired),
    Cancelled,
}

impl Search {
    /// Starts a search among `size` resources, at least one. The seed makes managers scan in different orders.
    pub(super) fn new(size: usize, seed: u64, retry_delay: Duration) -> Self {
        let [position, least] = [seed, seed >> 32].map(|random| random as usize % size);
        let stride = (least..size)
            .find(|stride| gcd(*stride, size) == 1)
            .unwrap_or(1);
        Self {
            size,
            position,
            stride,
            budget: size,
            retry_delay,
            ..Self::default()
        }
    }

    /// Adds a caller, and returns its number.
    pub(super) fn join(&mut self) -> u64 {
        self.add_budget(1);
        self.last_number += 1;
        self.last_number
    }

    /// Returns the resource that a caller is to try, if it is its turn. A caller that has an attempt already gets only
    /// resources that no idle caller can try, and none that is likely to be free.
    pub(super) fn next(&mut self, number: u64, is_idle: bool) -> Option<Candidate> {
        let is_first = self
            .idle
            .first_key_value()
            .is_none_or(|(first, _)| is_idle && *first >= number);
        if !is_first || !self.has_candidate() {
            return None;
        }
        let candidate = match self.free.range(self.position..).chain(&self.free).next() {
            Some(index) => is_idle.then_some(Candidate {
                index: *index,
                is_reported: true,
            })?,
            None => {
                let index = self.again.pop_first().unwrap_or_else(|| {
                    self.budget -= 1;
                    self.position = (self.position + self.stride) % self.size;
                    self.position
                });
                Candidate {
                    index,
                    is_reported: false,
                }
            }
        };
        self.free.remove(&candidate.index);
        self.in_flight += 1;
        Some(candidate)
    }

    pub(super) fn on_result(
        &mut self,
        candidate: Candidate,
        result: AttemptResult,
        woken: &mut WakeOnDrop,
    ) {
        let Candidate { index, is_reported } = candidate;
        self.in_flight -= 1;
        if !matches!(result, AttemptResult::Cancelled) {
            self.results = self.results.wrapping_add(1);
            self.fault.take_if(|(faulty, _)| *faulty == index);
        }
        self.is_unreachable |= matches!(result, AttemptResult::Unreachable(_));
        match result {
            AttemptResult::Cancelled => _ = self.again.insert(index),
            AttemptResult::Acquired if is_reported => self.backoff /= 2,
            AttemptResult::Acquired => self.add_budget(SCAN_AFTER_SUCCESS),
            AttemptResult::Failed(failure) | AttemptResult::Unreachable(failure) => {
                if is_reported {
                    self.backoff = self
                        .backoff
                        .max(MOMENT)
                        .saturating_mul(2)
                        .min(self.retry_delay);
                }
                if failure.is_taken() {
                    self.refusal = Some(failure);
                } else {
                    self.fault = Some((index, failure));
                }
            }
        }
        self.has_paused |= self.in_flight == 0 && self.budget == 0 && self.again.is_empty();
        if self.has_paused || self.is_unreachable || self.results.is_multiple_of(self.size) {
            woken.extend(std::mem::take(&mut self.overdue).into_values());
        }
    }

    pub(super) fn set_free(&mut self, index: usize, is_free: bool) {
        if is_free {
            self.free.insert(index);
        } else {
            self.free.remove(&index);
        }
    }

    /// Lets resources with a fault be tried again, and the scan go on if it `scans`.
    pub(super) fn on_tick(&mut self, scans: bool) {
        self.is_unreachable = false;
        self.again
            .extend(self.fault.as_ref().map(|(index, _)| *index));
        if scans {
            self.budget = self.budget.max(MAX_IN_FLIGHT).min(self.size);
        }
    }

    /// Whether a caller that joined after this many results has seen enough of the pool to give up.
    pub(super) const fn has_searched(&self, since: usize) -> bool {
        self.has_paused || self.is_unreachable || self.results.wrapping_sub(since) >= self.size
    }

    /// Why callers have no lease. It is a refusal only if no resource is known to have a fault.
    pub(super) fn failure(&self) -> Option<&NotAcquired> {
        self.fault
            .as_ref()
            .map(|(_, fault)| fault)
            .or(self.refusal.as_ref())
    }

    /// Returns the waker of the caller whose turn it is.
    pub(super) fn next_caller(&self) -> Option<Waker> {
        self.idle
            .values()
            .next()
            .filter(|_| self.has_candidate())
            .cloned()
    }

    fn has_candidate(&self) -> bool {
        !self.is_unreachable
            && self.in_flight < MAX_IN_FLIGHT
            && (self.budget > 0 || !self.again.is_empty() || !self.free.is_empty())
    }

    fn add_budget(&mut self, more: usize) {
        self.budget = (self.budget + more).min(self.size);
    }
}

const fn gcd(one: usize, other: usize) -> usize {
    if other == 0 {
        one
    } else {
        gcd(other, one % other)
    }
}

/// The most attempts at a time. It is far below the number of commands that a connection takes, so other leases keep
/// their room.
const MAX_IN_FLIGHT: usize = 256;
/// The scan does not pause while it finds one free resource in this many.
const SCAN_AFTER_SUCCESS: usize = 8;
