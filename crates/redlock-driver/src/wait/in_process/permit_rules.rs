//! Decides which caller has the permit for each resource. No clock and no I/O.
//!
//! Callers are numbered as they come. A caller gets all permits that it wants in one step. Until then it has none, and
//! waits at one resource that is in use, ahead of all later callers. So it blocks no free resource.
//!
//! A [`Reservation`] holds up only later callers, so the reservations of one manager never form a circle.

#![expect(
    clippy::disallowed_types,
    reason = "each lease uses the map twice, and nothing iterates over it"
)]

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;

use foldhash::fast::RandomState;

use super::reservation_rules::Reservation;
use crate::runtime::WakeOnDrop;

#[derive(Debug, Default)]
pub(super) struct Permits {
    resources: HashMap<Arc<str>, Resource, RandomState>,
    /// The callers that have had to wait, and those of several resources until they have their lease.
    callers: BTreeMap<u64, Caller>,
    last_number: u64,
    pub(super) is_closed: bool,
}

#[derive(Debug, Default)]
struct Resource {
    owner: Option<u64>,
    waiting: BTreeSet<u64>,
    reserved_by: BTreeSet<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Caller {
    resources: Arc<[Arc<str>]>,
    /// The permits that it needs: all, or that of the resource which the nodes have refused.
    wanted: Range<usize>,
    /// `None` if it has the permits that it needs.
    pub(super) waits_at: Option<usize>,
    /// The resource at which it has waited last.
    pub(super) waited_at: usize,
    pub(super) reservation: Reservation,
    /// It has moved to another resource or got its permits, and its future has not seen that yet.
    pub(super) has_changed: bool,
    /// It has got its permits after a wait, and its future has not seen that yet.
    pub(super) has_turn: bool,
    pub(super) waker: Option<Waker>,
}

impl Resource {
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
        if !is_free || names.len() > 1 {
            let caller = Caller {
                resources: names.into(),
                wanted: 0..names.len(),
                ..Caller::default()
            };
            self.callers.insert(number, caller);
        }
        if !is_free {
            self.advance(number, &mut WakeOnDrop::default());
        }
        (number, is_free)
    }

    /// Returns the state of a caller, unless it has its lease or has left.
    pub(super) fn find(&mut self, number: u64) -> Option<&mut Caller> {
        self.callers.get_mut(&number)
    }

    /// Passes on all permits of a caller but that of the resource which the nodes have refused.
    pub(super) fn on_refused(&mut self, number: u64, taken: usize) -> WakeOnDrop {
        let mut woken = WakeOnDrop::default();
        let Some(caller) = self
            .find(number)
            .filter(|caller| taken < caller.resources.len())
        else {
            return woken;
        };
        // If the nodes refuse the same resource again, the caller has its permit already, and nothing is passed on.
        if std::mem::replace(&mut caller.wanted, taken..taken + 1) == caller.wanted {
            return woken;
        }
        let names = Arc::clone(&caller.resources);
        self.wait_for(number, taken);
        self.change(&names, |index, resource| {
            resource.waiting.remove(&number);
            resource
                .owner
                .take_if(|owner| *owner == number && index != taken);
        });
        self.advance(number, &mut woken);
        self.serve(&names, woken)
    }

    /// Gives a caller that has its lease the permits that are free, so that the next callers wait behind it.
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

    pub(super) fn end_reservation(&mut self, number: u64) -> WakeOnDrop {
        let Some(caller) = self.find(number) else {
            return WakeOnDrop::default();
        };
        caller.reservation.clear();
        let names = Arc::clone(&caller.resources);
        self.change(&names, |_, resource| {
            _ = resource.reserved_by.remove(&number)
        });
        self.serve(&names, WakeOnDrop::default())
    }

    /// Removes a caller, and passes its permits on.
    pub(super) fn leave(&mut self, number: u64, names: &[Arc<str>]) -> WakeOnDrop {
        let woken = self
            .callers
            .remove(&number)
            .and_then(|caller| caller.waker)
            .into_iter()
            .collect();
        let is_used = self.change(names, |_, resource| {
            resource.owner.take_if(|owner| *owner == number);
            resource.waiting.remove(&number);
            resource.reserved_by.remove(&number);
        });
        if is_used {
            self.serve(names, woken)
        } else {
            woken
        }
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

    /// Lets the callers go on that wait at those of these resources which are free, the earliest first.
    fn serve(&mut self, names: &[Arc<str>], mut woken: WakeOnDrop) -> WakeOnDrop {
        loop {
            let next = names.iter().filter_map(|name| {
                let resource = self.resources.get(name)?;
                Some((
                    *resource
                        .waiting
                        .first()
                        .filter(|first| resource.is_free_for(**first))?,
                    name,
                ))
            });
            let Some((number, name)) = next.min() else {
                return woken;
            };
            self.change(std::slice::from_ref(name), |_, resource| {
                _ = resource.waiting.remove(&number)
            });
            self.advance(number, &mut woken);
        }
    }

    /// Gives a caller that waits nowhere its permits, or lets it wait at the first resource that is in use.
    fn advance(&mut self, number: u64, woken: &mut WakeOnDrop) {
        let Some(caller) = self.callers.get_mut(&number) else {
            return;
        };
        let (names, resources) = (&caller.resources, &mut self.resources);
        let is_in_use = |index: &usize| {
            resources
                .get(&names[*index])
                .is_some_and(|it| !it.is_free_for(number))
        };
        let waited = std::mem::replace(&mut caller.waits_at, caller.wanted.clone().find(is_in_use))
            .is_some();
        (caller.has_changed, caller.has_turn) = (true, waited && caller.waits_at.is_none());
        woken.extend(caller.waker.take());
        let Some(index) = caller.waits_at else {
            for name in &names[caller.wanted.clone()] {
                resources.entry(Arc::clone(name)).or_default().owner = Some(number);
            }
            return;
        };
        resources
            .entry(Arc::clone(&names[index]))
            .or_default()
            .waiting
            .insert(number);
        caller.waited_at = index;
        let names = Arc::clone(names);
        if self.wait_for(number, index) {
            *woken = self.serve(&names, std::mem::take(woken));
        }
    }

    /// Notes that a caller has to wait for this resource, and marks those that it reserves. Returns whether a
    /// reservation has ended.
    fn wait_for(&mut self, number: u64, index: usize) -> bool {
        let Some(caller) = self
            .callers
            .get_mut(&number)
            .filter(|it| it.resources.len() > 1)
        else {
            return false;
        };
        let (names, ends) = (
            Arc::clone(&caller.resources),
            caller.reservation.is_reserved(index),
        );
        caller.reservation.wait_for(index);
        for (_, name) in names
            .iter()
            .enumerate()
            .filter(|(index, _)| caller.reservation.is_reserved(*index))
        {
            self.resources
                .entry(Arc::clone(name))
                .or_default()
                .reserved_by
                .insert(number);
        }
        if ends {
            self.change(&names, |_, resource| {
                _ = resource.reserved_by.remove(&number)
            });
        }
        ends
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
            let (mut permits, mut callers) = (Permits::default(), Vec::new());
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
                            assert!(at.waiting.contains(number) && !at.is_free_for(*number))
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
            assert!(
                permits.resources.is_empty() && permits.callers.is_empty(),
                "seed {seed}: {permits:?}"
            );
        }
    }
}
