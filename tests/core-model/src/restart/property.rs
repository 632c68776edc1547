//! The properties of a model with restarts.

use redlock_core::{LeaseState, LossReason, quorum};
use stateright::Property;

use super::rival::Rival;
use super::server::Server;
use super::setup::{Client, Reach, Setup, instant};
use super::world::World;
use crate::property::ONE_HOLDER;

/// After another client has had the lease, it is not renewed, and ends with the replies to its check.
pub const NO_FALSE_HOLD: &str = "a lease that another client has had is not held";
/// A restart costs no lease, unless another one interrupts its check or its restore.
pub const LEASE_IS_KEPT: &str = "the lease is kept";
/// A lease is refused, or reported as expired by its release, only if a majority has lacked its key.
pub const LOSS_HAS_CAUSE: &str = "a lease is lost only if a majority has lacked its key";
/// No command of the holder removes or replaces a key of the rival.
pub const LATER_KEY_STAYS: &str = "the key of a later holder is not replaced";
pub(super) const TOKENS_GROW: &str = "a lease keeps its fencing token, and the next one is higher";
const KEYS_OUTLAST: &str = "a majority keeps the restored key until the lease ends";
/// After a release or a failed acquire, no server has the key once all replies have arrived.
pub const NO_KEY_IS_LEFT: &str = "a lease that has ended leaves no key";

/// A situation that must occur on some path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Situation {
    /// The lease is held at the horizon, after all faults.
    Kept,
    /// The lease is lost because too few servers have its key.
    Refused,
    /// The holder has given the lease back while a server was starting.
    EndedDuringGuard,
    /// The rival has got the lease after all restarts, and after the holder.
    RivalFollowed,
    /// The rival has had the lease too, and the holder has learnt of its loss.
    OverlapNoticed,
    /// A server has loaded the key of an earlier holder. It has that of the holder at the horizon.
    EarlierKeyReplaced,
    /// A server has loaded the key of the holder, and still has it at the horizon.
    OwnKeyKept,
    /// A server has loaded the key of a later holder, and the holder has learnt of its loss.
    LaterKeyNoticed,
}

pub(super) fn properties(setup: &Setup) -> Vec<Property<Setup>> {
    let mut properties = vec![
        Property::always(NO_FALSE_HOLD, |_, world: &World| world.has_no_false_hold()),
        Property::always(LOSS_HAS_CAUSE, |_, world: &World| {
            world.broken != Some(LOSS_HAS_CAUSE)
        }),
        Property::always(LATER_KEY_STAYS, |_, world: &World| {
            world.broken != Some(LATER_KEY_STAYS)
        }),
        Property::always(TOKENS_GROW, |setup, world: &World| world.tokens_grow(setup)),
        Property::always(NO_KEY_IS_LEFT, |_, world: &World| world.leaves_no_key()),
    ];

    // Only a restart makes the holder check its keys.
    if setup.key_losses == 0 {
        properties.push(Property::always(KEYS_OUTLAST, |_, world: &World| {
            world.keys_outlast_validity()
        }));
    }
    if setup.key_losses == 0 && setup.reach == Reach::WithinGuard {
        properties.extend([
            Property::always(ONE_HOLDER, |_, world: &World| !world.has_overlapped),
            Property::always(LEASE_IS_KEPT, |_, world: &World| {
                world.was_interrupted || !matches!(world.machine.state(), LeaseState::Lost(_))
            }),
        ]);
    }

    properties.extend(setup.coverage.iter().copied().map(sometimes));
    properties
}

fn sometimes(situation: Situation) -> Property<Setup> {
    match situation {
        Situation::Kept => Property::sometimes("Kept", |setup, world: &World| world.is_kept(setup)),
        Situation::Refused => Property::sometimes("Refused", |_, world: &World| world.is_refused()),
        Situation::EndedDuringGuard => {
            Property::sometimes("EndedDuringGuard", |_, world: &World| {
                let is_starting = world.servers.iter().any(|server| !server.is_marked);
                is_starting && world.is_quiet() && world.machine.is_settled()
            })
        }
        Situation::RivalFollowed => Property::sometimes("RivalFollowed", |_, world: &World| {
            let rival_holds = matches!(world.rival, Rival::Holding(_));
            rival_holds && world.has_had_all_faults() && !world.has_overlapped
        }),
        Situation::OverlapNoticed => Property::sometimes("OverlapNoticed", |_, world: &World| {
            world.has_overlapped && world.is_refused()
        }),
        Situation::EarlierKeyReplaced => {
            Property::sometimes("EarlierKeyReplaced", |setup, world: &World| {
                world.is_kept(setup) && world.has_own_key_after(Client::EarlierHolder)
            })
        }
        Situation::OwnKeyKept => Property::sometimes("OwnKeyKept", |setup, world: &World| {
            world.is_kept(setup) && world.has_own_key_after(Client::Holder)
        }),
        Situation::LaterKeyNoticed => Property::sometimes("LaterKeyNoticed", |_, world: &World| {
            let has_later_key = matches!(world.loaded_key, Some((_, Client::Rival)));
            has_later_key && world.has_overlapped && world.is_refused()
        }),
    }
}

impl World {
    const fn has_had_all_faults(&self) -> bool {
        self.restarts_left == 0 && self.key_losses_left == 0
    }

    fn is_kept(&self, setup: &Setup) -> bool {
        let is_over = self.now == setup.horizon && self.has_had_all_faults();
        is_over && self.is_quiet() && self.is_held()
    }

    /// Returns whether a server has loaded the key of this client, and has that of the holder.
    fn has_own_key_after(&self, client: Client) -> bool {
        self.loaded_key.is_some_and(|(node, owner)| {
            owner == client && self.servers[node].has(self.now, self.machine.token())
        })
    }

    fn is_refused(&self) -> bool {
        self.machine.state() == LeaseState::Lost(LossReason::Refused)
    }

    /// Returns whether the lease is held although each check and restore has its reply.
    fn is_confirmed(&self) -> bool {
        self.is_held() && self.is_quiet() && self.unseen_losses == 0
    }

    fn has_no_false_hold(&self) -> bool {
        let was_renewed = self.broken == Some(NO_FALSE_HOLD);
        let is_confirmed = self.has_overlapped && self.is_confirmed();
        !was_renewed && !is_confirmed
    }

    fn keys_outlast_validity(&self) -> bool {
        if !self.is_confirmed() {
            return true;
        }

        let end = self.machine.valid_until();
        self.is_majority(|server| {
            let expires_at = instant(self.now).saturating_add(server.ttl(self.now));
            server.has(self.now, self.machine.token()) && Some(expires_at) > end
        })
    }

    fn tokens_grow(&self, setup: &Setup) -> bool {
        let has_changed = self.is_held() && self.machine.fencing_token() != self.fencing;
        if has_changed || self.broken == Some(TOKENS_GROW) {
            return false;
        }

        // A restore raises the counter, so that a client without a clock gets a higher token too. A
        // repair does not.
        let is_restored = setup.reach == Reach::WithinGuard && !self.was_interrupted;
        match self.fencing {
            Some(token) if is_restored && self.is_confirmed() => {
                self.is_majority(|server| server.counter(self.now) >= token.get())
            }
            _ => true,
        }
    }

    fn leaves_no_key(&self) -> bool {
        let has_ended = self.machine.state() == LeaseState::Idle && self.is_quiet();
        let has_key = |server: &Server| server.has(self.now, self.machine.token());
        !has_ended || !self.servers.iter().any(has_key)
    }

    fn is_majority(&self, condition: impl Fn(&Server) -> bool) -> bool {
        let count = self.servers.iter().filter(|it| condition(it)).count();
        count >= quorum(self.servers.len())
    }
}
