//! Decides which caller has the permit for each resource. No clock and no I/O.
//!
//! Callers are numbered as they come. A caller gets all permits that it wants in one step. Until
//! then it has none, and waits at one resource that is in use, ahead of all later callers. So it
//! blocks no free resource.
//!
//! A [`Reservation`] holds up only later callers, so the reservations of one manager never form a
//! circle.

#![expect(
    clippy::disallowed_types,
    reason = "each lease uses the map twice, and nothing iterates over it"
)]

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use foldhash::fast::RandomState;
use redlock_core::Instant;

use super::reservation_rules::Reservation;
use crate::runtime::WakeOnDrop;

/// The permits of one manager. Only the caller with the permit for a resource asks the nodes for
/// it.
///
/// Invariants: no caller waits at a resource that is free for it, and `resources` has no unused
/// entry.
#[derive(Debug, Default)]
pub(super) struct Permits {
    resources: HashMap<Arc<str>, Resource, RandomState>,
    /// The callers that have had to wait, and those of several resources until they have their
    /// lease.
    callers: BTreeMap<u64, Caller>,
    last_number: u64,
    is_closed: bool,
}

/// The numbers of the callers that use one resource.
#[derive(Debug, Default)]
struct Resource {
    owner: Option<u64>,
    waiting: BTreeSet<u64>,
    reserved_by: BTreeSet<u64>,
}

/// One caller. An index is a position in its `resources`.
#[derive(Debug, Default)]
pub(super) struct Caller {
    resources: Arc<[Arc<str>]>,
    /// The permits that it needs: all, or that of the resource which the nodes have refused.
    wanted: Range<usize>,
    /// `None` if it has the permits that it needs.
    waits_at: Option<usize>,
    /// The resource at which it has waited last.
    waited_at: usize,
    reservation: Reservation,
    /// What its future has not seen yet.
    unseen: Option<CallerEvent>,
    waker: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallerEvent {
    /// The caller has moved to another resource, which may change its reservations.
    Moved,
    /// It has also got its permits after a wait.
    Granted,
}

/// What the future of a caller learns after the caller has moved.
pub(super) struct CallerChange {
    pub(super) reserved_until: Option<Instant>,
    /// The caller has got its permits after a wait.
    pub(super) has_turn: bool,
}

impl Caller {
    pub(super) fn reserves(&self, index: usize) -> bool {
        self.reservation.is_reserved(index)
    }

    /// Returns the resource at which the caller has waited last, if it has its permits.
    /// [`take_change`](Self::take_change) does not report that grant again.
    pub(super) fn take_grant(&mut self) -> Option<usize> {
        if self.waits_at.is_some() {
            return None;
        }

        if self.unseen == Some(CallerEvent::Granted) {
            self.unseen = Some(CallerEvent::Moved);
        }
        Some(self.waited_at)
    }

    /// Returns what has changed since the last call. A reservation lasts `ttl` at most.
    pub(super) fn take_change(&mut self, now: Instant, ttl: Duration) -> Option<CallerChange> {
        let event = self.unseen.take()?;
        let reserved_until = self.reservation.update_end(now, ttl);
        Some(CallerChange {
            reserved_until,
            has_turn: event == CallerEvent::Granted,
        })
    }

    pub(super) fn replace_waker(&mut self, waker: &Waker) -> Option<Waker> {
        self.waker.replace(waker.clone())
    }
}

impl Resource {
    /// Returns whether this caller has the permit, or can get it: only the reservation of an
    /// earlier caller holds it up.
    fn is_free_for(&self, number: u64) -> bool {
        match self.owner {
            Some(owner) => owner == number,
            None => self
                .reserved_by
                .first()
                .is_none_or(|first| *first >= number),
        }
    }

    fn is_unused(&self) -> bool {
        self.owner.is_none() && self.waiting.is_empty() && self.reserved_by.is_empty()
    }
}

impl Permits {
    /// Adds a caller. Returns its number, and whether it has its permits.
    pub(super) fn enter(&mut self, names: &[Arc<str>]) -> (u64, bool) {
        self.last_number += 1;
        let number = self.last_number;

        let is_free = !names.iter().any(|name| self.resources.contains_key(name));
        if is_free {
            for name in names {
                self.resources.insert(
                    Arc::clone(name),
                    Resource {
                        owner: Some(number),
                        ..Resource::default()
                    },
                );
            }
        }

        // Only a caller that may wait needs an entry: one that finds a resource in use, or one of
        // several resources, of which the nodes may refuse one later.
        if !is_free || names.len() > 1 {
            let caller = Caller {
                resources: names.into(),
                wanted: 0..names.len(),
                ..Caller::default()
            };
            self.callers.insert(number, caller);
        }

        if !is_free {
            // This always enqueues, so `is_free` stays the result. Each entry of `resources` has an
            // owner or a reservation, because callers wait only behind those. That belongs to an
            // earlier caller, and so holds up this one.
            //
            // A new caller has no waker yet and frees nothing, so there is no task to wake.
            self.grant_or_enqueue(number, &mut WakeOnDrop::default());
        }
        (number, is_free)
    }

    /// Returns the state of a caller, unless it has its lease or has left.
    pub(super) fn find(&mut self, number: u64) -> Option<&mut Caller> {
        self.callers.get_mut(&number)
    }

    /// Passes on all permits of a caller but that of the resource which the nodes have refused.
    ///
    /// `taken` is the index of that resource. While the caller waits for it, other callers can use
    /// the rest. Returns the wakers of the callers whose state has changed.
    pub(super) fn on_refused(&mut self, number: u64, taken: usize) -> WakeOnDrop {
        let mut woken = WakeOnDrop::default();
        let Some(caller) = self.find(number) else {
            return woken;
        };
        // The index comes from the reply of a server.
        if taken >= caller.resources.len() {
            return woken;
        }

        // If the nodes refuse the same resource again, the other permits are passed on already.
        let only_taken = taken..taken + 1;
        if caller.wanted == only_taken {
            return woken;
        }
        caller.wanted = only_taken;

        let names = Arc::clone(&caller.resources);

        // If this ends reservations, `serve` below passes their resources on.
        self.update_reservations(number, taken);
        self.change(&names, |index, resource| {
            resource.waiting.remove(&number);
            if index != taken && resource.owner == Some(number) {
                resource.owner = None;
            }
        });

        self.grant_or_enqueue(number, &mut woken);
        self.serve(&names, &mut woken);
        woken
    }

    /// Gives a caller that has its lease the permits that are free, so that the next callers wait
    /// behind it.
    pub(super) fn on_acquired(&mut self, number: u64) -> WakeOnDrop {
        let Some(caller) = self.callers.remove(&number) else {
            return WakeOnDrop::default();
        };
        for name in caller.resources.iter() {
            let resource = self.resources.entry(Arc::clone(name)).or_default();
            resource.owner.get_or_insert(number);
            resource.waiting.remove(&number);
            resource.reserved_by.remove(&number);
        }
        caller.waker.into_iter().collect()
    }

    /// Passes on the resources that a caller has reserved.
    pub(super) fn end_reservation(&mut self, number: u64) -> WakeOnDrop {
        let mut woken = WakeOnDrop::default();
        let Some(caller) = self.find(number) else {
            return woken;
        };

        caller.reservation.clear();
        let names = Arc::clone(&caller.resources);
        self.unreserve(number, &names);

        self.serve(&names, &mut woken);
        woken
    }

    /// Removes a caller, and passes its permits on.
    pub(super) fn leave(&mut self, number: u64, names: &[Arc<str>]) -> WakeOnDrop {
        let mut woken = WakeOnDrop::default();
        if let Some(caller) = self.callers.remove(&number) {
            woken.extend(caller.waker);
        }

        let is_used = self.change(names, |_, resource| {
            resource.owner.take_if(|owner| *owner == number);
            resource.waiting.remove(&number);
            resource.reserved_by.remove(&number);
        });

        if is_used {
            self.serve(names, &mut woken);
        }
        woken
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn close(&mut self) -> WakeOnDrop {
        self.is_closed = true;
        self.callers
            .values_mut()
            .filter_map(|caller| caller.waker.take())
            .collect()
    }

    pub(super) fn is_used(&self, name: &str) -> bool {
        self.resources.contains_key(name)
    }

    pub(super) fn has_waiters(&self, name: &str) -> bool {
        self.resources
            .get(name)
            .is_some_and(|resource| !resource.waiting.is_empty())
    }

    /// Changes these resources, and forgets those that no caller uses. Returns whether any is left.
    fn change(&mut self, names: &[Arc<str>], mut change: impl FnMut(usize, &mut Resource)) -> bool {
        let mut is_used = false;
        for (index, name) in names.iter().enumerate() {
            let Some((name, mut resource)) = self.resources.remove_entry(name) else {
                continue;
            };
            change(index, &mut resource);
            if !resource.is_unused() {
                self.resources.insert(name, resource);
                is_used = true;
            }
        }
        is_used
    }

    /// Lets the callers go on that wait at those of these resources which are free, the earliest
    /// first.
    fn serve(&mut self, names: &[Arc<str>], woken: &mut WakeOnDrop) {
        while let Some((number, name)) = self.next_to_serve(names) {
            self.change(std::slice::from_ref(name), |_, resource| {
                resource.waiting.remove(&number);
            });
            self.grant_or_enqueue(number, woken);
        }
    }

    /// Returns the earliest caller that waits at one of these resources although it is free, and
    /// that resource.
    fn next_to_serve<'a>(&self, names: &'a [Arc<str>]) -> Option<(u64, &'a Arc<str>)> {
        let ready = names.iter().filter_map(|name| {
            let resource = self.resources.get(name)?;
            let first = *resource.waiting.first()?;
            resource.is_free_for(first).then_some((first, name))
        });
        ready.min()
    }

    /// Gives a caller the permits that it wants, or lets it wait at the first of their resources
    /// that is in use. The caller must not be in the `waiting` set of any resource.
    fn grant_or_enqueue(&mut self, number: u64, woken: &mut WakeOnDrop) {
        let Some(caller) = self.callers.get_mut(&number) else {
            return;
        };
        let names = &caller.resources;
        let first_in_use = caller.wanted.clone().find(|index| {
            let resource = self.resources.get(&names[*index]);
            resource.is_some_and(|resource| !resource.is_free_for(number))
        });

        // `waits_at` still tells whether the caller has waited up to this call.
        let ends_wait = caller.waits_at.is_some() && first_in_use.is_none();
        caller.unseen = Some(if ends_wait {
            CallerEvent::Granted
        } else {
            CallerEvent::Moved
        });
        caller.waits_at = first_in_use;
        woken.extend(caller.waker.take());

        let Some(index) = first_in_use else {
            for name in &names[caller.wanted.clone()] {
                self.resources.entry(Arc::clone(name)).or_default().owner = Some(number);
            }
            return;
        };

        let resource = self.resources.entry(Arc::clone(&names[index])).or_default();
        resource.waiting.insert(number);
        caller.waited_at = index;

        let names = Arc::clone(names);
        let has_ended_reservations = self.update_reservations(number, index);
        if has_ended_reservations {
            self.serve(&names, woken);
        }
    }

    /// Notes that a caller has to wait for the resource at `awaited`, and marks those that it
    /// reserves meanwhile. Returns whether its reservations have ended instead.
    fn update_reservations(&mut self, number: u64, awaited: usize) -> bool {
        let Some(caller) = self.callers.get_mut(&number) else {
            return false;
        };
        if caller.resources.len() <= 1 {
            return false;
        }

        let names = Arc::clone(&caller.resources);
        let was_reserved = caller.reserves(awaited);
        caller.reservation.wait_for(awaited);

        // If a reserved resource is taken all the same, its holder has stayed, and reserving does
        // not help. `wait_for` has then cleared the caller's own record of its reservations.
        if was_reserved {
            self.unreserve(number, &names);
            return true;
        }

        for (index, name) in names.iter().enumerate() {
            if caller.reserves(index) {
                let resource = self.resources.entry(Arc::clone(name)).or_default();
                resource.reserved_by.insert(number);
            }
        }
        false
    }

    fn unreserve(&mut self, number: u64, names: &[Arc<str>]) {
        self.change(names, |_, resource| {
            resource.reserved_by.remove(&number);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::hash::BuildHasher as _;

    use foldhash::quality::FixedState;

    use super::*;

    fn names(letters: &str) -> Vec<Arc<str>> {
        letters
            .chars()
            .map(|letter| letter.to_string().into())
            .collect()
    }

    fn owners(permits: &Permits) -> [Option<u64>; 2] {
        ["a", "b"].map(|name| {
            permits
                .resources
                .get(name)
                .and_then(|resource| resource.owner)
        })
    }

    #[test]
    fn caller_that_has_missed_a_turn_reserves_until_its_reservation_ends() {
        let mut permits = Permits::default();
        let entered = ["a", "abc", "b", "a"].map(|letters| permits.enter(&names(letters)));
        assert_eq!(entered, [(1, true), (2, false), (3, true), (4, false)]);
        drop(permits.leave(1, &names("a")));
        assert_eq!(owners(&permits), [Some(4), Some(3)]);
        drop(permits.leave(3, &names("b")));
        assert_eq!(permits.enter(&names("b")), (5, false));
        assert!(!permits.is_used("c"), "it never had to wait for this one");
        drop(permits.end_reservation(2));
        assert_eq!(owners(&permits), [Some(4), Some(5)]);
        drop(permits.leave(4, &names("a")));
        assert_eq!(permits.enter(&names("a")), (6, false));
        drop(permits.leave(5, &names("b")));
        assert_eq!(owners(&permits), [Some(2), Some(2)]);
    }

    #[test]
    fn no_caller_waits_at_a_free_resource_and_nothing_is_left() {
        for seed in 0..200 {
            let mut permits = Permits::default();
            let mut callers = Vec::new();
            for step in 0..100 {
                let random = FixedState::with_seed(seed)
                    .hash_one(step)
                    .to_le_bytes()
                    .map(usize::from);
                if callers.is_empty() || random[0] % 3 == 0 {
                    let names = names(["a", "b", "c", "ab", "bc", "ac", "abc"][random[1] % 7]);
                    callers.push((permits.enter(&names).0, names));
                    continue;
                }
                let at = random[1] % callers.len();
                let number = callers[at].0;
                drop(match random[2] % 6 {
                    0 => permits.on_refused(number, random[3] % 4),
                    1 => permits.on_acquired(number),
                    2 => permits.end_reservation(number),
                    _ => permits.leave(number, &callers.remove(at).1),
                });
                for (number, caller) in &permits.callers {
                    let resource = |index: usize| &permits.resources[&caller.resources[index]];
                    match caller.waits_at.map(resource) {
                        Some(at) => {
                            assert!(at.waiting.contains(number));
                            assert!(!at.is_free_for(*number));
                        }
                        None => assert!(
                            caller
                                .wanted
                                .clone()
                                .all(|it| resource(it).owner == Some(*number))
                        ),
                    }
                }
            }
            for (number, names) in callers {
                drop(permits.leave(number, &names));
            }
            assert!(permits.resources.is_empty(), "seed {seed}: {permits:?}");
            assert!(permits.callers.is_empty(), "seed {seed}: {permits:?}");
        }
    }
}
