//! Decides which resource of a pool is tried next, and by which caller. No clock and no I/O.
//!
//! One *scan* goes round the pool for all callers. It pauses after one round, and goes on at each
//! `retry_delay`, or rarely if all resources are watched. A resource that is reported as free is
//! tried at once. Each attempt goes to the earliest caller that has none, so the number of commands
//! does not grow with the number of callers that wait.
//!
//! While other managers are before this one in the pool's line, new callers do not prolong the
//! scan, and [`PoolLine`] decides which free resources are tried.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::task::Waker;
use std::time::Duration;

use redlock_core::{Instant, NotAcquired, Outcome};

use super::line_rules::{LineEvent, PoolLine};
use crate::runtime::WakeOnDrop;
use crate::wait::times::MOMENT;

/// The search in one pool. Resources are named by their index, and callers by a number that grows
/// as they come.
#[derive(Debug, Default)]
pub(super) struct Search {
    size: usize,
    /// The resource at which the scan stands.
    position: usize,
    /// Has no divisor in common with `size`, so that a round reaches each resource.
    stride: usize,
    /// How many more resources the scan tries before it pauses.
    budget: usize,
    /// Resources whose attempt was cancelled or had a fault. The scan tries them first.
    again: BTreeSet<usize>,
    /// Resources that are reported as free, and are to be tried.
    free: BTreeSet<usize>,
    line: PoolLine,
    /// The first scan has not begun, because the search has begun in the line.
    is_scan_postponed: bool,
    in_flight: usize,
    /// How many attempts have a result.
    results: usize,
    /// The scan has come to a pause at least once.
    has_paused: bool,
    /// The nodes cannot be reached, so nothing is tried before the next tick.
    is_unreachable: bool,
    refusal: Option<NotAcquired>,
    /// The last failure that was no refusal, until its resource has another result.
    fault: Option<ResourceFault>,
    /// The longest random delay before a free resource is tried. Managers that race see the same
    /// release, and would split the votes. So it grows while others are faster.
    backoff: Duration,
    retry_delay: Duration,
    /// The callers that have no attempt.
    idle: BTreeMap<u64, Waker>,
    /// The callers whose time is over, and which wait for the end of a round.
    overdue: BTreeMap<u64, Waker>,
    last_number: u64,
}

#[derive(Debug)]
struct ResourceFault {
    index: usize,
    failure: NotAcquired,
}

/// A resource to try.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) index: usize,
    /// It was reported as free, and does not come from the scan.
    is_reported: bool,
    /// The manager has waited in the line for its turn.
    pub(super) follows_wait: bool,
}

/// How long a free resource is not tried.
pub(super) struct Delay {
    pub(super) fixed: Duration,
    /// The longest random time that is added.
    pub(super) backoff: Duration,
}

pub(super) enum AttemptResult {
    Acquired,
    Failed(NotAcquired),
    /// A failure that all other resources would have too.
    Unreachable(NotAcquired),
    Cancelled,
}

impl Search {
    /// Starts a search among `size` resources, at least one. The seed makes managers scan in
    /// different orders.
    pub(super) fn new(size: usize, seed: u64, retry_delay: Duration) -> Self {
        let position = seed as usize % size;
        // A stride that has no common divisor with `size` visits each resource once in a round.
        let min_stride = (seed >> 32) as usize % size;
        let stride = (min_stride..size)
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

    /// Lets a new search begin in the line. Its scan would take the resource that the manager has
    /// just released, before the waiting managers are notified.
    pub(super) fn start_in_line(&mut self) {
        self.budget = 0;
        self.is_scan_postponed = true;
        self.on_line_event(LineEvent::OthersWait);
    }

    /// Adds a caller, and returns its number.
    pub(super) fn join(&mut self) -> u64 {
        self.add_budget(1);
        self.last_number += 1;
        self.last_number
    }

    /// Assigns a resource to a caller that has no attempt, unless an earlier caller is idle.
    pub(super) fn take_candidate(&mut self, number: u64) -> Option<Candidate> {
        let is_first = self.idle.keys().next().is_none_or(|first| *first >= number);
        if !is_first || !self.has_candidate() {
            return None;
        }
        Some(self.begin_attempt())
    }

    /// Assigns a further resource to a caller that has an attempt already. It gets only resources
    /// that no idle caller can try, and none while one is likely to be free.
    pub(super) fn take_further_candidate(&mut self) -> Option<Candidate> {
        let is_spare = self.idle.is_empty() && self.free.is_empty();
        if !is_spare || !self.has_candidate() {
            return None;
        }
        Some(self.begin_attempt())
    }

    /// Assigns a resource that is left to other managers to a caller whose time is over. The first
    /// in line may have failed, and that must not fail the caller.
    pub(super) fn take_candidate_out_of_turn(&mut self) -> Option<Candidate> {
        if !self.may_send() {
            return None;
        }

        let index = self.line.take_left(self.position)?;
        self.in_flight += 1;
        Some(self.candidate(index, true))
    }

    /// Chooses the next resource: one that is reported as free, one to try again, or else the next
    /// of the scan.
    fn begin_attempt(&mut self) -> Candidate {
        debug_assert!(self.has_candidate());
        self.in_flight += 1;

        // Each manager has another position, so they choose different free resources.
        let next_free = self.free.range(self.position..).chain(&self.free).next();
        if let Some(&index) = next_free {
            self.free.remove(&index);
            return self.candidate(index, true);
        }

        let index = match self.again.pop_first() {
            Some(index) => index,
            // `has_candidate` holds and both sets are empty, so the scan has budget left.
            None => self.advance_scan(),
        };
        self.candidate(index, false)
    }

    const fn candidate(&self, index: usize, is_reported: bool) -> Candidate {
        Candidate {
            index,
            is_reported,
            follows_wait: self.line.has_waited_for_turn(self.has_paused),
        }
    }

    const fn advance_scan(&mut self) -> usize {
        self.budget -= 1;
        self.position = (self.position + self.stride) % self.size;
        self.position
    }

    /// Takes the result of an attempt, and wakes the overdue callers if they may give up.
    pub(super) fn on_result(
        &mut self,
        candidate: Candidate,
        result: AttemptResult,
        woken: &mut WakeOnDrop,
    ) {
        self.in_flight -= 1;
        if !matches!(result, AttemptResult::Cancelled) {
            self.results = self.results.wrapping_add(1);
            self.fault.take_if(|fault| fault.index == candidate.index);
        }

        if matches!(result, AttemptResult::Acquired) {
            self.line.on_acquired();
        }

        match result {
            AttemptResult::Cancelled => {
                self.again.insert(candidate.index);
            }
            // This manager has won the race for a free resource, so it reacts sooner to the next.
            AttemptResult::Acquired if candidate.is_reported => self.backoff /= 2,
            // The scan has found a free resource, so there may be more.
            AttemptResult::Acquired => self.add_budget(SCAN_AFTER_SUCCESS),
            AttemptResult::Failed(failure) => self.on_failure(candidate, failure),
            AttemptResult::Unreachable(failure) => {
                self.is_unreachable = true;
                self.on_failure(candidate, failure);
            }
        }

        if self.in_flight == 0 && !self.can_scan() && !self.is_scan_postponed {
            self.has_paused = true;
        }

        // Callers past their deadline (*overdue* ones) give up when the scan has paused, or the
        // nodes are unreachable. A scan that keeps finding free resources never pauses, so they
        // also check after each round whether they have seen enough.
        let ends_round = self.results.is_multiple_of(self.size);
        if self.has_paused || self.is_unreachable || ends_round {
            woken.extend(mem::take(&mut self.overdue).into_values());
        }
    }

    /// Keeps a failure for the callers that give up, and doubles the backoff after a lost race.
    fn on_failure(&mut self, candidate: Candidate, failure: NotAcquired) {
        // The resource was free, so another process may have been faster. The first in line backs
        // off only after a split vote, as with the first of another line. Otherwise it would lose
        // each race with a manager that takes its own resource again.
        let mut outcomes = failure.quorum.nodes.iter().map(|node| &node.outcome);
        let has_split_votes = outcomes.any(|outcome| *outcome == Outcome::Yes);
        let must_back_off = has_split_votes || !self.line.is_first();
        if candidate.is_reported && must_back_off {
            let doubled = self.backoff.max(MOMENT).saturating_mul(2);
            self.backoff = doubled.min(self.retry_delay);
        }

        if failure.is_taken() {
            self.refusal = Some(failure);
        } else {
            self.fault = Some(ResourceFault {
                index: candidate.index,
                failure,
            });
        }
    }

    /// Sets or removes the waker of a caller without an attempt. Returns the old one.
    pub(super) fn set_idle(&mut self, number: u64, waker: Option<&Waker>) -> Option<Waker> {
        match waker {
            Some(waker) => self.idle.insert(number, waker.clone()),
            None => self.idle.remove(&number),
        }
    }

    /// Sets or removes the waker of a caller whose time is over. Returns the old one.
    pub(super) fn set_overdue(&mut self, number: u64, waker: Option<&Waker>) -> Option<Waker> {
        match waker {
            Some(waker) => self.overdue.insert(number, waker.clone()),
            None => self.overdue.remove(&number),
        }
    }

    pub(super) fn wake_idle(&self, woken: &mut WakeOnDrop) {
        woken.extend(self.idle.values().cloned());
    }

    /// Lets a scan that has paused try one resource, and starts one that is postponed.
    pub(super) fn try_one_more(&mut self) {
        self.start_postponed_scan();
        self.budget = self.budget.max(1);
    }

    pub(super) const fn results(&self) -> usize {
        self.results
    }

    /// Whether callers wait for releases, and not only for the first scan.
    pub(super) fn is_waiting(&self) -> bool {
        self.has_paused || self.line.is_joined()
    }

    pub(super) fn is_in_line(&self) -> bool {
        self.line.is_joined()
    }

    pub(super) const fn is_behind(&self) -> bool {
        self.line.is_behind()
    }

    /// Returns when the manager goes to the back of the line. `None` until it has a lease as the
    /// first.
    pub(super) const fn end_of_turn(&self) -> Option<Instant> {
        self.line.end_of_turn()
    }

    /// Follows the manager's place in the line.
    pub(super) fn on_line_event(&mut self, event: LineEvent) {
        let was_behind = self.line.is_behind();
        let was_first = self.line.is_first();
        self.line.on_event(event);

        let falls_behind = self.line.is_behind() && !was_behind;
        if falls_behind {
            self.line.leave_to_others(&mut self.free);
        }

        // The others leave free resources to the first, so it has no race to avoid.
        let becomes_first = self.line.is_first() && !was_first;
        if becomes_first {
            self.backoff = Duration::ZERO;
        }

        let stops_waiting_for_others = was_behind && !self.line.is_behind();
        if becomes_first || stops_waiting_for_others {
            self.free.append(&mut self.line.take_all());
        }

        // After a wait behind others, the watches show all free resources. A scan would also outlast
        // the manager's turn, and take resources from the next.
        if !self.line.follows_others() {
            self.start_postponed_scan();
        }
    }

    /// Takes a resource that a watch reports as free. [`end_delay`](Self::end_delay) must follow
    /// after the returned delay.
    pub(super) fn on_free(&mut self, index: usize) -> Delay {
        let backoff = if self.backoff > MOMENT {
            self.backoff
        } else {
            Duration::ZERO
        };

        Delay {
            fixed: self.line.on_free(index),
            backoff,
        }
    }

    /// Lets a free resource be tried, unless it is left to other managers.
    pub(super) fn end_delay(&mut self, index: usize) {
        let demand = (self.idle.len() + self.in_flight).max(1);
        if self.line.end_delay(index, demand) {
            self.free.insert(index);
        }
    }

    /// Lets a resource be tried that has stayed free for a `retry_delay`.
    pub(super) fn on_still_free(&mut self, index: usize) {
        self.on_line_event(LineEvent::StaysFree);
        self.set_free(index, true);
    }

    /// Lets a resource be tried at once, or forgets that it was free.
    pub(super) fn set_free(&mut self, index: usize, is_free: bool) {
        self.line.forget(index);

        if is_free {
            self.free.insert(index);
        } else {
            self.free.remove(&index);
        }
    }

    /// Lets resources with a fault be tried again, and the scan go on if it `scans`.
    pub(super) fn on_tick(&mut self, scans: bool) {
        self.is_unreachable = false;
        if let Some(fault) = &self.fault {
            self.again.insert(fault.index);
        }
        if scans {
            self.budget = self.budget.max(MAX_IN_FLIGHT).min(self.size);
        }
    }

    /// Whether a caller that joined after this many results has seen enough of the pool to give up.
    pub(super) const fn has_searched(&self, since: usize) -> bool {
        self.has_paused || self.is_unreachable || self.results.wrapping_sub(since) >= self.size
    }

    /// Why callers have no lease. It is a refusal only if no resource is known to have a fault.
    pub(super) const fn failure(&self) -> Option<&NotAcquired> {
        match &self.fault {
            Some(fault) => Some(&fault.failure),
            None => self.refusal.as_ref(),
        }
    }

    /// Returns the waker of the caller whose turn it is.
    pub(super) fn next_caller(&self) -> Option<Waker> {
        if !self.has_candidate() {
            return None;
        }
        self.idle.values().next().cloned()
    }

    fn has_candidate(&self) -> bool {
        let has_resource = self.can_scan() || !self.free.is_empty();
        self.may_send() && has_resource
    }

    const fn may_send(&self) -> bool {
        !self.is_unreachable && self.in_flight < MAX_IN_FLIGHT
    }

    fn can_scan(&self) -> bool {
        self.budget > 0 || !self.again.is_empty()
    }

    /// Lets the scan try more resources, unless it would take them from the first in line.
    fn add_budget(&mut self, more: usize) {
        if !self.line.is_behind() {
            self.budget = (self.budget + more).min(self.size);
        }
    }

    fn start_postponed_scan(&mut self) {
        if mem::take(&mut self.is_scan_postponed) {
            self.budget = self.size;
        }
    }
}

const fn gcd(one: usize, other: usize) -> usize {
    if other == 0 {
        one
    } else {
        gcd(other, one % other)
    }
}

/// The most attempts at a time, so that a search does not fill the manager's window. Without it,
/// other leases take twice as long beside 5,000 callers at a round trip of 150 ms.
const MAX_IN_FLIGHT: usize = 256;
/// The scan does not pause while it finds one free resource in this many.
const SCAN_AFTER_SUCCESS: usize = 8;

#[cfg(test)]
mod tests {
    use std::iter;

    use redlock_core::{NodeId, NodeReport, Operation, QuorumError};

    use super::*;

    const SIZE: usize = 12;
    const RETRY_DELAY: Duration = Duration::from_millis(200);
    const CALLER: u64 = 1;
    const FIRST: LineEvent = LineEvent::First(Instant::EPOCH);

    fn failure(outcome: Outcome) -> NotAcquired {
        let report = NodeReport {
            node: NodeId::new(0),
            name: "redis".into(),
            outcome,
        };
        NotAcquired::from(QuorumError {
            operation: Operation::Acquire,
            succeeded: 0,
            required: 1,
            nodes: vec![report],
        })
    }

    fn taken() -> AttemptResult {
        AttemptResult::Failed(failure(Outcome::No))
    }

    fn timeout() -> NotAcquired {
        failure(Outcome::Silent {
            waited: RETRY_DELAY,
        })
    }

    /// Makes the next attempt, if there is one, and returns its resource.
    fn attempt(search: &mut Search, result: AttemptResult) -> Option<usize> {
        let candidate = search.take_candidate(CALLER)?;
        search.on_result(candidate, result, &mut WakeOnDrop::default());
        Some(candidate.index)
    }

    /// Refuses each attempt until the search pauses, and returns their resources.
    fn refuse_all(search: &mut Search) -> Vec<usize> {
        iter::from_fn(|| attempt(search, taken())).collect()
    }

    /// Returns a search that has found all resources taken.
    fn paused() -> Search {
        let mut search = Search::new(SIZE, 0, RETRY_DELAY);
        refuse_all(&mut search);
        search
    }

    fn report_free(search: &mut Search, index: usize) -> Delay {
        let delay = search.on_free(index);
        search.end_delay(index);
        delay
    }

    #[test]
    fn scan_tries_each_resource_once_and_pauses() {
        for size in 1..=SIZE {
            for seed in 0..SIZE as u64 {
                let mut search = Search::new(size, seed << 32 | seed, RETRY_DELAY);
                assert!(!search.is_waiting() && !search.has_searched(0));

                let mut tried = refuse_all(&mut search);
                tried.sort_unstable();
                assert_eq!(tried, Vec::from_iter(0..size), "{seed}");
                assert!(search.is_waiting() && search.has_searched(search.results()));
            }
        }
    }

    #[test]
    fn paused_scan_goes_on_for_a_new_caller_a_success_or_a_tick() {
        let mut search = paused();
        search.join();
        assert_eq!(refuse_all(&mut search).len(), 1);

        search.try_one_more();
        attempt(&mut search, AttemptResult::Acquired).unwrap();
        assert_eq!(refuse_all(&mut search).len(), SCAN_AFTER_SUCCESS);

        for (scans, tried) in [(false, 0), (true, SIZE)] {
            search.on_tick(scans);
            assert_eq!(refuse_all(&mut search).len(), tried);
        }
    }

    #[test]
    fn earliest_idle_caller_gets_the_next_resource() {
        let mut search = Search::new(SIZE, 0, RETRY_DELAY);
        let [early, late] = [search.join(), search.join()];
        search.set_idle(early, Some(Waker::noop()));

        assert!(search.next_caller().is_some());
        assert!(search.take_candidate(late).is_none());
        assert!(search.take_further_candidate().is_none());
        assert!(search.take_candidate(early).is_some());

        search.set_idle(early, None);
        assert!(search.take_candidate(late).is_some());
        assert!(search.take_further_candidate().is_some());
    }

    #[test]
    fn attempts_in_flight_have_a_limit() {
        let mut search = Search::new(2 * MAX_IN_FLIGHT, 0, RETRY_DELAY);
        let candidates = Vec::from_iter(iter::from_fn(|| search.take_candidate(CALLER)));
        assert_eq!(candidates.len(), MAX_IN_FLIGHT);

        search.on_result(candidates[0], taken(), &mut WakeOnDrop::default());
        assert!(search.take_candidate(CALLER).is_some());
    }

    #[test]
    fn free_resource_comes_before_a_cancelled_one_and_that_before_the_scan() {
        let mut search = Search::new(SIZE, 0, RETRY_DELAY);
        let cancelled = attempt(&mut search, AttemptResult::Cancelled).unwrap();
        assert_eq!(search.results(), 0);

        report_free(&mut search, 7);
        assert!(search.take_further_candidate().is_none());
        assert_eq!(refuse_all(&mut search)[..2], [7, cancelled]);
    }

    #[test]
    fn fault_is_reported_until_its_resource_has_another_result() {
        let mut search = Search::new(SIZE, 0, RETRY_DELAY);
        let index = attempt(&mut search, AttemptResult::Failed(timeout())).unwrap();
        refuse_all(&mut search);
        assert_eq!(search.failure(), Some(&timeout()));

        let scans = false;
        search.on_tick(scans);
        assert_eq!(refuse_all(&mut search), [index]);
        assert!(search.failure().unwrap().is_taken());
    }

    #[test]
    fn unreachable_nodes_end_the_search_until_the_next_tick() {
        let mut search = Search::new(SIZE, 0, RETRY_DELAY);
        search.set_overdue(CALLER, Some(Waker::noop()));
        attempt(&mut search, AttemptResult::Unreachable(timeout())).unwrap();

        let is_woken = search.set_overdue(CALLER, None).is_none();
        assert!(is_woken && search.has_searched(0));
        assert!(search.take_candidate(CALLER).is_none());

        let scans = false;
        search.on_tick(scans);
        assert_eq!(refuse_all(&mut search).len(), SIZE);
    }

    #[test]
    fn backoff_grows_with_lost_races_except_for_the_first_in_line() {
        let mut search = paused();
        let mut race = |result| {
            let delay = report_free(&mut search, 7);
            attempt(&mut search, result).unwrap();
            delay.backoff.as_millis()
        };

        let lost = Vec::from_iter((0..9).map(|_| race(taken())));
        assert_eq!(lost, [0, 2, 4, 8, 16, 32, 64, 128, 200]);
        assert_eq!([race(AttemptResult::Acquired), race(taken())], [200, 100]);

        search.on_line_event(FIRST);
        report_free(&mut search, 7);
        attempt(&mut search, taken()).unwrap();
        assert_eq!(report_free(&mut search, 7).backoff, Duration::ZERO);
    }

    #[test]
    fn search_that_begins_in_line_waits_for_its_turn_without_a_scan() {
        let mut search = Search::new(SIZE, 0, RETRY_DELAY);
        search.start_in_line();
        search.join();
        search.on_line_event(LineEvent::Behind);
        report_free(&mut search, 7);
        assert!(search.is_waiting() && search.take_candidate(CALLER).is_none());

        search.on_line_event(FIRST);
        let candidate = search.take_candidate(CALLER).unwrap();
        assert_eq!((candidate.index, candidate.follows_wait), (7, true));
        assert!(search.take_candidate(CALLER).is_none());

        search.on_result(
            candidate,
            AttemptResult::Acquired,
            &mut WakeOnDrop::default(),
        );
        assert!(search.end_of_turn().is_some());
    }

    #[test]
    fn search_that_begins_in_line_scans_if_no_manager_is_before_it() {
        for event in [FIRST, LineEvent::PlaceEnded, LineEvent::StaysFree] {
            let mut search = Search::new(SIZE, 0, RETRY_DELAY);
            search.start_in_line();
            search.on_line_event(event);
            assert_eq!(refuse_all(&mut search).len(), SIZE, "{event:?}");
        }
    }

    #[test]
    fn resource_that_is_left_to_others_is_tried_at_a_deadline_or_if_it_stays_free() {
        let behind = || {
            let mut search = paused();
            report_free(&mut search, 7);
            search.on_line_event(LineEvent::Behind);
            assert!(search.take_candidate(CALLER).is_none());
            search
        };

        assert_eq!(behind().take_candidate_out_of_turn().unwrap().index, 7);

        let mut search = behind();
        search.on_still_free(7);
        assert_eq!(refuse_all(&mut search), [7]);

        let mut search = behind();
        search.set_free(7, false);
        assert!(search.take_candidate_out_of_turn().is_none());
    }
}
