//! Knows at each instant which callers could have their resources, and checks that these are not left unused.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::call::{Call, LockKind, overlap};
use super::verdict::Bound;
use crate::choices::{Millis, millis};
use crate::exemptions::Exemption;
use crate::scenario::{ConnectionKind, Feature};
use crate::world::address::PAUSE;
use crate::world::state::State;

/// How long a place in a line outlives its owner, and how long waiters need to leave a node that has failed.
const LINE_TIMEOUT: Millis = 1_600;

/// The longest random pause of a caller that has lost a race.
const LONGEST_BACKOFF: Millis = 1_600;

/// How long after reading a key a waiter looks up when it expires.
const FIRST_TOUCH: Millis = 200;

/// For how long after a release the next call begins in the same line. That counts as a wait for the resource, so a holder
/// that has come meanwhile can cause one reservation.
const LINE_MEMORY: Millis = 1_000;

#[derive(Default)]
pub(crate) struct Waits {
    open: Vec<Wait>,
    /// The calls that have stopped waiting, in the order of that time.
    ended: Vec<(Arc<Call>, Millis)>,
    /// The last holder of each resource.
    holders: BTreeMap<Arc<str>, Holder>,
    /// Until when a fault at any client or node can have an effect on lines and watches.
    pub(crate) troubled_until: Millis,
    /// Until when clients may look for another primary, and grant nothing.
    pub(crate) paused_until: Millis,
    /// When a key that was read has last expired without a report.
    pub(crate) expired_at: Option<Millis>,
    /// Until when a line can have the place of a dead waiter.
    dead_until: Millis,
}

struct Holder {
    granted_at: Millis,
    /// When this holder has first excused a reservation of another resource, for each call by its client and start.
    reserved_at: BTreeMap<(usize, Millis), Millis>,
}

/// A call that waits for all of these resources. A `lock_any` has one for each of its resources.
struct Wait {
    call: Arc<Call>,
    resources: Vec<Arc<str>>,
    /// From when on a majority is free and within reach of the caller, unless something changes.
    free_from: Millis,
    /// For how long that has been so in total, since a majority last granted one of the resources to any caller. So
    /// attempts that only split the vote do not count as a use.
    unused: Millis,
    /// When the first part of `unused` began.
    unused_since: Millis,
    /// How many leases other callers have got since the call began.
    overtaken: u64,
    /// How many of these they have got up to the last effect of a fault or of a dead waiter.
    overtaken_in_trouble: Option<(Exemption, u64)>,
}

impl State {
    pub(crate) fn begin_wait(&mut self, call: &Arc<Call>) {
        let size = if call.kind == LockKind::LockAny {
            1
        } else {
            call.resources.len()
        };
        for resources in call
            .resources
            .chunks(size)
            .filter(|_| call.ticket.is_none())
        {
            self.waits.open.push(Wait {
                call: Arc::clone(call),
                resources: resources.to_vec(),
                free_from: self.free_from(call.client, resources),
                unused: 0,
                unused_since: self.now,
                overtaken: 0,
                overtaken_in_trouble: None,
            });
        }
    }

    /// Notes that a call has its result, or was dropped.
    pub(crate) fn end_wait(&mut self, call: &Arc<Call>) {
        if self
            .waits
            .open
            .iter()
            .any(|wait| Arc::ptr_eq(&wait.call, call))
        {
            self.review(|wait| Arc::ptr_eq(&wait.call, call));
            self.waits
                .open
                .retain(|wait| !Arc::ptr_eq(&wait.call, call));
            self.waits.ended.push((Arc::clone(call), self.now));
        }
    }

    /// Notes that a node has changed the locks of these resources.
    pub(crate) fn on_locks_changed(&mut self, resources: &[Arc<str>]) {
        self.review(|wait| overlap(&wait.resources, resources));
    }

    /// Notes that a fault has changed any locks, or which nodes a client reaches.
    pub(crate) fn review_waits(&mut self) {
        self.review(|_| true);
    }

    /// Notes that a majority has granted these resources.
    pub(crate) fn on_granted(&mut self, resources: &[Arc<str>]) {
        let holder = || Holder {
            granted_at: self.now,
            reserved_at: BTreeMap::new(),
        };
        self.waits.holders.extend(
            resources
                .iter()
                .map(|resource| (Arc::clone(resource), holder())),
        );
        let trouble = if self.now < self.waits.troubled_until {
            Some(Exemption::Outage)
        } else if self.now < self.waits.dead_until {
            Some(Exemption::DeadWaiter)
        } else {
            None
        };
        for place in 0..self.waits.open.len() {
            let wait = &mut self.waits.open[place];
            if overlap(&wait.resources, resources) {
                wait.unused = 0;
                wait.overtaken += 1;
                if let Some(exemption) = trouble {
                    wait.overtaken_in_trouble = Some((exemption, wait.overtaken));
                }
                self.check_order(place);
            }
        }
    }

    pub(crate) fn on_dead_waiter(&mut self) {
        self.waits.dead_until = self.now + LINE_TIMEOUT;
    }

    /// Adds the time since the last change to each wait that `is_affected`, and looks at the nodes again.
    fn review(&mut self, is_affected: impl Fn(&Wait) -> bool) {
        for place in 0..self.waits.open.len() {
            let wait = &self.waits.open[place];
            if !is_affected(wait) {
                continue;
            }
            let next = self.free_from(wait.call.client, &wait.resources);
            let wait = &mut self.waits.open[place];
            let free_from = std::mem::replace(&mut wait.free_from, next);
            if free_from < self.now {
                if wait.unused == 0 {
                    wait.unused_since = free_from;
                }
                wait.unused += self.now - free_from;
                self.check_not_blocked(place);
            }
        }
    }

    fn free_from(&self, client: usize, resources: &[Arc<str>]) -> Millis {
        let at_node = |node| {
            let ends = resources
                .iter()
                .filter_map(|resource| self.expiry(node, resource));
            ends.fold(
                self.now.max(self.disturbed_until[client][node]),
                Millis::max,
            )
        };
        let mut times: Vec<_> = (0..self.scenario.nodes).map(at_node).collect();
        times.sort_unstable();
        times[self.scenario.quorum() - 1]
    }

    fn check_not_blocked(&mut self, place: usize) {
        let wait = &self.waits.open[place];
        let (call, unused, since) = (Arc::clone(&wait.call), wait.unused, wait.unused_since);

        // Ten round trips are enough to connect, to get through a line, to be woken and to acquire.
        let mut bound = Bound::new(self.scenario.timeout);
        if unused > bound.total() {
            self.allow_delays(wait, &mut bound);
        }
        if unused > bound.total() - bound.allowance(Exemption::Reservation) {
            self.note_reservation(place);
        }

        let message = format_args!(
            "from {since} on, a resource was free while client {} waited with {:?} for {:?} since {}",
            call.client, call.kind, call.resources, call.begun
        );
        self.require_within("blocked", unused, &bound, message);
    }

    /// Notes that only a reservation explains a wait, if only one call can have made it.
    fn note_reservation(&mut self, place: usize) {
        let wait = &self.waits.open[place];
        let rivals = self.rivals(
            &wait.call,
            wait.unused_since.saturating_sub(LONGEST_BACKOFF),
        );
        let reserving = rivals.filter(|it| self.reservation(it, wait).is_some());
        let reserving: Vec<_> = reserving.map(|it| (it.client, it.begun)).collect();
        let [rival] = reserving[..] else {
            return;
        };

        for (resource, holder) in &mut self.waits.holders {
            if !wait.resources.contains(resource) {
                holder.reserved_at.entry(rival).or_insert(wait.unused_since);
            }
        }
    }

    /// Adds each documented reason for which this caller may leave a free resource unused.
    fn allow_delays(&self, wait: &Wait, bound: &mut Bound) {
        let (call, since) = (&wait.call, wait.unused_since);
        let retry_delay = |call: &Call| millis(call.config.retry_delay());
        let rivals = || self.rivals(call, since.saturating_sub(LONGEST_BACKOFF));
        let is_troubled = since < self.waits.troubled_until;

        // Callers that only poll have no line and no watch, so these cannot delay them.
        let callers = || rivals().chain([&**call]);
        let has_watches = callers().any(|it| self.is_woken(it));
        let has_lines = callers().any(|it| self.has_line(it));
        if is_troubled && has_watches {
            bound.allow(Exemption::Outage, LINE_TIMEOUT);
        }

        // The first in the line needs two attempts to find that it cannot reach a majority.
        let spare = self.scenario.nodes - self.scenario.quorum();
        let attempt =
            |call: &Call| millis(call.config.operation_timeout()) + retry_delay(call) * 3 / 2;
        let cut_off = rivals()
            .filter(|it| self.has_line(it) && self.disturbed_nodes(it.client, since) > spare);
        bound.allow(
            Exemption::Outage,
            2 * cut_off.map(attempt).max().unwrap_or(0),
        );

        // A `lock_any` asks for no other resource during an attempt, or while it waits for a replica.
        if call.kind == LockKind::LockAny {
            if self.disturbed_nodes(call.client, since) > 0 {
                bound.allow(Exemption::Outage, millis(call.config.operation_timeout()));
            }
            let unconfirmed_until = self.delays[call.client].unconfirmed_until();
            bound.allow(
                Exemption::LateReplica,
                unconfirmed_until.saturating_sub(since),
            );
        }

        // A lost replica costs one pause, however many callers wait.
        if since < self.waits.paused_until {
            bound.allow(Exemption::LateReplica, PAUSE + self.scenario.timeout);
        }

        if has_watches && self.waits.expired_at >= Some(since) {
            bound.allow(Exemption::MissedWakeUp, FIRST_TOUCH);
        }
        let misled = callers().filter(|it| self.has_new_old_key(it, wait));
        bound.allow(
            Exemption::MissedWakeUp,
            misled.map(retry_delay).max().unwrap_or(0) * 3 / 2,
        );

        if has_lines && since < self.waits.dead_until {
            bound.allow(Exemption::DeadWaiter, LINE_TIMEOUT);
        }

        if is_troubled || !self.is_woken(call) {
            bound.allow(Exemption::Polling, retry_delay(call) * 3 / 2);
        }
        let may_lose_race = (is_troubled || !self.has_line(call)) && rivals().next().is_some();
        if may_lose_race {
            bound.allow(
                Exemption::Polling,
                (8 * retry_delay(call)).min(LONGEST_BACKOFF),
            );
        }

        // Two `lock_all`s in one line reserve the resource one after the other.
        let reserved = rivals().filter_map(|it| self.reservation(it, wait));
        bound.allow(Exemption::Reservation, reserved.sum());
    }

    /// Returns for how long a rival may reserve the resources of a wait. A `lock_all` may do so once for each new holder
    /// of its other resources, and so not beside a holder that stays.
    fn reservation(&self, rival: &Call, wait: &Wait) -> Option<Millis> {
        let (ttl, since) = (rival.config.ttl().as_millis(), wait.unused_since);
        let is_used_in_turns = |resource| {
            self.waits.holders.get(resource).is_some_and(
                |Holder {
                     granted_at,
                     reserved_at,
                 }| {
                    // Several nodes may name different resources as taken, and so send a caller back to an earlier holder.
                    (*granted_at + LINE_MEMORY >= rival.begun || self.scenario.nodes > 1)
                        && reserved_at
                            .get(&(rival.client, rival.begun))
                            .is_none_or(|at| since <= at + ttl)
                },
            )
        };
        let mut others = rival
            .resources
            .iter()
            .filter(|it| wait.resources.len() > 1 || wait.resources[0] != **it);
        // A part of `Locks` may be a `lock_all`.
        let has_several = matches!(rival.kind, LockKind::LockAll)
            || (rival.kind == LockKind::Locks && self.scenario.has(Feature::LockAll));
        // Without notifications it cannot tell whether a holder has stayed.
        let is_blind =
            !self.is_woken(rival) || self.waits.troubled_until > since.saturating_sub(ttl);
        (has_several && (is_blind || others.any(is_used_in_turns)))
            .then(|| ttl.min(4 * (self.now - rival.begun)))
    }

    /// Whether one of several nodes has kept a key for a free resource, and got that key during this call. A caller
    /// recognises such a key only if it was there when the caller joined the line.
    fn has_new_old_key(&self, call: &Call, wait: &Wait) -> bool {
        let is_new = |node, resource: &str| {
            let grant = self.lock_at(node, resource).and_then(|(token, _)| {
                self.history
                    .grants(self.history.origin(token))
                    .find(|grant| grant.node == node)
            });
            // It may have expired since, and so have ended the delay. The node then has the grant of the next holder.
            let server = &self.servers[node];
            let old = server
                .old_key_at
                .get(resource)
                .filter(|_| server.has_old_keys_until > wait.unused_since);
            let mut stored_at = grant.map(|grant| &grant.at).into_iter().chain(old);
            stored_at.any(|at| (call.begun..wait.unused_since).contains(at))
        };
        self.count_nodes(|node| wait.resources.iter().any(|resource| is_new(node, resource))) > 0
    }

    /// Checks that a caller of one resource is served in its turn, if all that ask for it wait in its line.
    fn check_order(&mut self, place: usize) {
        let wait = &self.waits.open[place];
        let (call, overtaken) = (Arc::clone(&wait.call), wait.overtaken);
        let is_in_line = call.kind == LockKind::Lock && self.has_line(&call);
        if !is_in_line || self.rivals(&call, call.begun).any(|it| !self.has_line(it)) {
            return;
        }

        // Managers take turns, and so do the callers within each.
        let clients = &self.scenario.clients;
        let mut bound = Bound::new(2 * clients.len() as u64 * (clients[call.client].callers + 1));
        if let Some((exemption, leases)) = wait.overtaken_in_trouble {
            bound.allow(exemption, leases);
        }

        let message = format_args!(
            "others get {:?}, for which client {} waits since {}",
            call.resources, call.client, call.begun
        );
        self.require_within("starved", overtaken, &bound, message);
    }

    /// Returns the other calls that have waited for a resource of this one, at some time from `since` on.
    fn rivals<'a>(&'a self, call: &'a Call, since: Millis) -> impl Iterator<Item = &'a Call> {
        let ended = self
            .waits
            .ended
            .iter()
            .rev()
            .take_while(move |(_, at)| *at >= since);
        let all = self
            .waits
            .open
            .iter()
            .map(|wait| &*wait.call)
            .chain(ended.map(|(call, _)| &**call));
        all.filter(move |other| {
            !std::ptr::eq(*other, call) && overlap(&other.resources, &call.resources)
        })
    }

    fn is_woken(&self, call: &Call) -> bool {
        call.config.wake_on_release()
            && self.scenario.clients[call.client].connection != ConnectionKind::Own
    }

    fn has_line(&self, call: &Call) -> bool {
        let shares_search = call.kind == LockKind::LockAny && call.resources.len() > 8;
        self.is_woken(call) && self.scenario.has_scripts && !shares_search
    }
}
