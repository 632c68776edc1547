//! Makes locks of all kinds, and acquires them in all ways.

use std::sync::Arc;

use redlock_driver::{AnyLock, Lock, Locks, Manager};
use tokio::time::timeout;

use super::holder::{Holder, Work};
use crate::checks::call::{Call, LockKind, Mode};
use crate::choices::{Choices, duration};
use crate::coverage::counted;
use crate::exemptions::Exemption;
use crate::scenario::{COUNTER, Feature, Focus, LARGE_POOL};
use crate::world::handle::{World, pause};
use crate::world::runtime::Simulated;

/// One task of a client, which makes one call after the other.
pub(crate) struct Caller {
    pub(crate) world: World,
    pub(crate) manager: Manager<Simulated>,
    pub(crate) client: usize,
    pub(crate) number: u64,
    pub(crate) choices: Choices,
}

pub(super) enum Target {
    Lock(Box<Lock<Simulated>>),
    Any(AnyLock<Simulated>),
    Locks(Locks<Simulated>),
}

/// Which counter a lock has.
enum Fencing {
    Off,
    Plain(Arc<str>),
    Shared,
}

/// Changes some settings of a lock. The kinds of locks have the same methods, but no trait for them.
macro_rules! configure {
    ($caller:ident, $type:ident, $lock:expr, $fencing:expr) => {{
        let (mut lock, world, choices) = ($lock, &$caller.world, &mut $caller.choices);
        let scenario = &world.scenario;
        match $fencing {
            Fencing::Off => {}
            Fencing::Plain(counter) => lock = counted!(world, $type::fencing(lock, counter)),
            Fencing::Shared => lock = counted!(world, $type::shared_fencing(lock, COUNTER)),
        }
        if choices.one_in(6) {
            lock = counted!(
                world,
                $type::ttl(lock, choices.span(scenario.ttl..=2 * scenario.ttl))
            );
        }
        if choices.one_in(6) {
            lock = counted!(
                world,
                $type::configure(lock, |settings| settings.attempts(2))
            );
        }
        if scenario.has(Feature::Labels) && !choices.one_in(4) {
            lock = counted!(world, $type::label(lock, choices.one_of(&["", "a label"])));
        }
        if scenario.has(Feature::Renewal) && choices.one_in(2) {
            lock = counted!(world, $type::auto_renew(lock, scenario.renewal(choices)));
        }
        if scenario.has(Feature::HoldAtLeast) && choices.one_in(6) {
            lock = counted!(
                world,
                $type::hold_at_least(lock, duration(scenario.span(choices)))
            );
        }
        lock
    }};
}

/// Acquires a lock in this mode, and hands the result to the holder.
macro_rules! acquire {
    ($world:expr, $type:ident, $lock:expr, $mode:expr, $holder:expr) => {
        match $mode {
            Mode::TryAcquire => {
                $holder
                    .take(counted!($world, $type::try_acquire($lock)).await)
                    .await
            }
            Mode::Acquire => {
                $holder
                    .take(counted!($world, $type::acquire($lock)).await)
                    .await
            }
            // Both methods wait alike, so the checks know one mode.
            Mode::AcquireWithin(patience) if patience % 3 == 0 => {
                let patience = duration(patience);
                let run = counted!(
                    $world,
                    $type::run_within($lock, patience, async |held| $holder.work(held).await)
                );
                let result = run.await;
                $holder.end_run(result.map_err(Into::into));
            }
            Mode::AcquireWithin(patience) => {
                $holder
                    .take(counted!($world, $type::acquire_within($lock, duration(patience))).await)
                    .await;
            }
            Mode::Run => {
                let result = counted!(
                    $world,
                    $type::run($lock, async |held| $holder.work(held).await)
                )
                .await;
                $holder.end_run(result.map_err(Into::into));
            }
        }
    };
}

impl Caller {
    pub(crate) async fn run(mut self) {
        let scenario = Arc::clone(&self.world.scenario);
        for _ in 0..scenario.clients[self.client].calls {
            let longest = if self.uses(Feature::LongPauses, 5) {
                self.choices.one_of(&[3_000, 3_000, 40_000])
            } else {
                self.choices
                    .one_of(&[0, 0, scenario.timeout / 10, 3 * scenario.timeout])
            };
            pause(self.choices.within(0..=longest)).await;
            if self.uses(Feature::Labels, 3) {
                self.observe().await;
            }
            if self.uses(Feature::Cancel, 4) {
                let longest = self
                    .choices
                    .one_of(&[scenario.timeout / 5, 3 * scenario.timeout]);
                if timeout(self.choices.span(0..=longest), self.call())
                    .await
                    .is_err()
                {
                    self.world.state().note(format_args!(
                        "caller {}.{} cancels",
                        self.client, self.number
                    ));
                }
            } else {
                self.call().await;
            }
        }
    }

    /// Chooses a feature in one of this many cases, if the scenario has it.
    fn uses(&mut self, feature: Feature, cases: u64) -> bool {
        self.world.scenario.has(feature) && self.choices.one_in(cases)
    }

    async fn call(&mut self) {
        let (kind, resources) = self.choose_resources();
        let (target, call) = self.make_call(kind, resources);
        self.acquire(&target, call.clone(), None).await;
        let cases = if self.world.scenario.focus == Some(Focus::RejectedDeletes) {
            1
        } else {
            10
        };
        if self.choices.one_in(cases) {
            // The last release may still be on its way.
            self.acquire(
                &target,
                Call {
                    begun: self.world.now(),
                    mode: Mode::TryAcquire,
                    ..call
                },
                None,
            )
            .await;
        }
        if self.world.scenario.has(Feature::HandOver) {
            self.take_over().await;
        }
    }

    /// Tries the last ticket. Other callers may do the same, or have done so.
    async fn take_over(&mut self) {
        let Some((resource, ticket)) = self.world.state().history.tickets.last().cloned() else {
            return;
        };
        let (resources, is_fenced) = (vec![resource], self.uses(Feature::Fencing, 2));
        let fencing = self.fencing(LockKind::Lock, &resources, is_fenced, false);
        let lock = configure!(self, Lock, self.lock(&resources), fencing);
        let config = lock.config().unwrap().clone();
        if config.hold_at_least().is_some() {
            return;
        }
        let (client, begun, kind, mode) = (
            self.client,
            self.world.now(),
            LockKind::Lock,
            Mode::TryAcquire,
        );
        let call = Call {
            client,
            begun,
            kind,
            mode,
            resources,
            config,
            is_fenced,
            is_shared: is_fenced,
            ticket: Some(ticket.token()),
        };
        let mut holder = Holder::new(
            self.world.clone(),
            call,
            self.number,
            self.choices.split(),
            None,
        );
        holder
            .take(counted!(self.world, Lock::take_over(&lock, &ticket)).await)
            .await;
    }

    pub(super) async fn acquire(&mut self, target: &Target, call: Call, work: Option<Work>) {
        let (world, mode) = (&self.world, call.mode);
        let mut holder = Holder::new(world.clone(), call, self.number, self.choices.split(), work);
        match target {
            Target::Lock(lock) => acquire!(world, Lock, lock, mode, holder),
            Target::Any(lock) => acquire!(world, AnyLock, lock, mode, holder),
            Target::Locks(locks) => acquire!(world, Locks, locks, mode, holder),
        }
    }

    /// Makes a lock with random settings, and chooses how to acquire it.
    pub(super) fn make_call(&mut self, kind: LockKind, resources: Vec<Arc<str>>) -> (Target, Call) {
        let is_fenced = self.uses(Feature::Fencing, 2);
        let is_shared = is_fenced && kind != LockKind::Locks && self.choices.one_in(2);
        let fencing = self.fencing(kind, &resources, is_fenced, is_shared);
        let (target, config) = match kind {
            LockKind::Lock | LockKind::LockAll => {
                let mut lock = configure!(self, Lock, self.lock(&resources), fencing);
                if self.uses(Feature::HoldAtLeast, 4) {
                    let span = duration(self.world.scenario.span(&mut self.choices));
                    lock = counted!(self.world, Lock::hold_at_least(lock, span));
                }
                (Target::Lock(lock.clone().into()), lock.config().cloned())
            }
            LockKind::LockAny => {
                let lock = counted!(
                    self.world,
                    Manager::lock_any(&self.manager, resources.clone())
                );
                let lock = configure!(self, AnyLock, lock, fencing);
                (Target::Any(lock.clone()), lock.config().cloned())
            }
            LockKind::Locks => {
                let size = if self.uses(Feature::LockAll, 2) { 2 } else { 1 };
                let parts = resources.chunks(size).map(|part| self.lock(part));
                let parts = parts.map(|lock| match &fencing {
                    Fencing::Plain(counter) => lock.fencing(Arc::clone(counter)),
                    Fencing::Off | Fencing::Shared => lock,
                });
                (
                    Target::Locks(counted!(self.world, Locks::new(parts))),
                    Ok(self.manager.config().clone()),
                )
            }
        };
        let within = Mode::AcquireWithin(self.choices.within(0..=5 * self.world.scenario.timeout));
        let mode = self
            .choices
            .one_of(&[Mode::TryAcquire, Mode::Acquire, Mode::Run, within]);
        let (client, begun) = (self.client, self.world.now());
        (
            target,
            Call {
                client,
                begun,
                kind,
                mode,
                resources,
                config: config.unwrap(),
                is_fenced,
                is_shared,
                ticket: None,
            },
        )
    }

    /// Returns the counter for these resources. In a run with crashes, a lock that does not know of
    /// other resources has a counter of its own.
    fn fencing(
        &self,
        kind: LockKind,
        resources: &[Arc<str>],
        is_fenced: bool,
        is_shared: bool,
    ) -> Fencing {
        let knows_no_other = kind != LockKind::LockAny && resources.len() == 1;
        let may_lose_lease = knows_no_other && self.world.scenario.raises_counter();

        if !is_fenced {
            Fencing::Off
        } else if is_shared {
            Fencing::Shared
        } else if may_lose_lease && self.world.state().withholds(Exemption::SharedCounter) {
            Fencing::Plain(format!("{COUNTER}:{}", resources[0]).into())
        } else {
            Fencing::Plain(COUNTER.into())
        }
    }

    fn choose_resources(&mut self) -> (LockKind, Vec<Arc<str>>) {
        let kinds = [
            (Feature::LockAll, LockKind::LockAll),
            (Feature::LockAny, LockKind::LockAny),
            (Feature::Locks, LockKind::Locks),
        ];
        let kind = kinds
            .into_iter()
            .find(|(feature, _)| self.uses(*feature, 3))
            .map_or(LockKind::Lock, |(_, kind)| kind);
        let mut left = self.world.scenario.resources.to_vec();
        // The other kinds take all of it too, or it would never be full.
        if kind != LockKind::Lock && left.len() == LARGE_POOL.len() {
            return (kind, left.into_iter().map(Arc::from).collect());
        }
        let count = if kind == LockKind::Lock {
            1
        } else {
            self.choices.one_of(&[2, 2, 3]).min(left.len())
        };
        (
            kind,
            (0..count)
                .map(|_| left.swap_remove(self.choices.below(left.len())).into())
                .collect(),
        )
    }

    fn lock(&self, resources: &[Arc<str>]) -> Lock<Simulated> {
        match resources {
            [resource] => counted!(
                self.world,
                Manager::lock(&self.manager, Arc::clone(resource))
            ),
            _ => counted!(
                self.world,
                Manager::lock_all(&self.manager, resources.to_vec())
            ),
        }
    }
}
