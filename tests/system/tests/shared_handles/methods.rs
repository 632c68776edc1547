//! Lists each public method that takes `&self` and returns a future, and calls it.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use redlock_claims::Claims;
use redlock_driver::topology::Trial;
use redlock_driver::{Error, Runtime as _};
use redlock_tests::harness::Random;

use crate::handles::{Handle, Watched};
use crate::program::{Program, TTL};
use crate::runtime::Manual;

pub(super) struct Method {
    pub(super) name: &'static str,
    /// Returns `None` if the program has no handle for the method.
    pub(super) start: fn(Caller) -> Option<Call>,
}

/// Resolves to whether the call has succeeded.
pub(super) type Call = LocalBoxFuture<'static, bool>;

/// Makes a method of the manager or of a lock.
macro_rules! of_program {
    ($name:literal, |$it:ident| $call:expr) => {
        Method {
            name: $name,
            start: |$it| Some(async move { $call.is_ok() }.boxed_local()),
        }
    };
}

/// Makes a method of the queue.
macro_rules! of_queue {
    ($name:literal, |$it:pat_param, $queue:ident| $call:expr) => {
        Method {
            name: $name,
            start: |caller| {
                let $queue = caller.program.queue.clone()?;
                let call = async move {
                    let $it = caller;
                    $call.is_ok()
                };
                Some(call.boxed_local())
            },
        }
    };
}

/// Makes a method of a `Lease`, of `Leases` or of a `Claim`. The call returns an [`Outcome`].
macro_rules! of_held {
    ($kind:ident::$name:ident, |$it:pat_param, $held:ident| $call:expr) => {
        Method {
            name: concat!(stringify!($kind), "::", stringify!($name)),
            start: |mut caller| {
                let watched = caller.draw_handle(|handle| matches!(handle, Handle::$kind(_)))?;
                let call = async move {
                    let Handle::$kind($held) = watched.handle() else {
                        unreachable!()
                    };
                    let $it = caller;
                    $call.judge(&watched)
                };
                Some(call.boxed_local())
            },
        }
    };
}

#[rustfmt::skip]
pub(super) const METHODS: &[Method] = &[
    of_held!(Lease::extend, |mut it, lease| Outcome::of_extend(lease.extend(it.draw_ttl()).await)),
    of_held!(Lease::run, |it, lease| Outcome::of_run(lease.run(it.work()).await)),
    of_held!(Lease::lost, |_, lease| Outcome::of_lost(lease.lost().await)),

    of_held!(Leases::extend, |mut it, leases| {
        let extended = leases.extend(it.draw_ttl()).await;
        Outcome::of_extend(extended.map_err(|part| part.error))
    }),
    of_held!(Leases::run, |it, leases| Outcome::of_run(leases.run(it.work()).await)),
    of_held!(Leases::lost, |_, leases| Outcome::of_lost(leases.lost().await)),

    of_held!(Claim::extend, |mut it, claim| Outcome::of_extend(claim.extend(it.draw_ttl()).await)),
    of_held!(Claim::run, |it, claim| Outcome::of_run(claim.run(it.work()).await)),
    of_held!(Claim::lost, |_, claim| Outcome::of_lost(claim.lost().await)),

    of_program!("Lock::try_acquire", |it| it.keep(Handle::Lease, it.program.lock.try_acquire().await)),
    of_program!("Lock::acquire", |it| it.keep(Handle::Lease, it.program.lock.acquire().await)),
    of_program!("Lock::acquire_within", |it| it.keep(Handle::Lease, it.program.lock.acquire_within(PATIENCE).await)),
    of_program!("Lock::run", |it| it.program.lock.run(async |_| it.work().await).await),
    of_program!("Lock::run_within", |it| it.program.lock.run_within(PATIENCE, async |_| it.work().await).await),
    Method { name: "Lock::take_over", start: take_over },

    of_program!("AnyLock::try_acquire", |it| it.keep(Handle::Lease, it.program.any.try_acquire().await)),
    of_program!("AnyLock::acquire", |it| it.keep(Handle::Lease, it.program.any.acquire().await)),
    of_program!("AnyLock::acquire_within", |it| it.keep(Handle::Lease, it.program.any.acquire_within(PATIENCE).await)),
    of_program!("AnyLock::run", |it| it.program.any.run(async |_| it.work().await).await),
    of_program!("AnyLock::run_within", |it| it.program.any.run_within(PATIENCE, async |_| it.work().await).await),

    of_program!("Locks::try_acquire", |it| it.keep(Handle::Leases, it.program.locks.try_acquire().await)),
    of_program!("Locks::acquire", |it| it.keep(Handle::Leases, it.program.locks.acquire().await)),
    of_program!("Locks::acquire_within", |it| it.keep(Handle::Leases, it.program.locks.acquire_within(PATIENCE).await)),
    of_program!("Locks::run", |it| it.program.locks.run(async |_| it.work().await).await),
    of_program!("Locks::run_within", |it| it.program.locks.run_within(PATIENCE, async |_| it.work().await).await),

    of_program!("Manager::holder", |it| it.program.manager.holder("a").await),
    of_program!("Manager::probe", |it| it.program.manager.probe("a").await),
    of_program!("Manager::verify", |it| it.program.manager.verify(PATIENCE).await),
    of_program!("Manager::verify_with", |it| it.program.manager.verify_with(PATIENCE, &Trial::default()).await),
    Method { name: "Manager::close", start: close_manager },

    of_queue!("Claims::add", |mut it, queue| queue.add(it.draw_id(), "").await),
    of_queue!("Claims::add_in", |mut it, queue| queue.add_in(PATIENCE, it.draw_id(), "").await),
    of_queue!("Claims::add_or_update", |mut it, queue| queue.add_or_update(it.draw_id(), "new").await),
    of_queue!("Claims::add_many", |_, queue| queue.add_many(&IDS.map(|id| (id, ""))).await.remove(0)),
    of_queue!("Claims::try_claim", |it, queue| it.keep(Handle::Claim, found(queue.try_claim().await))),
    of_queue!("Claims::claim_within", |it, queue| it.keep(Handle::Claim, found(queue.claim_within(PATIENCE).await))),
    of_queue!("Claims::counts", |_, queue| queue.counts().await),
    of_queue!("Claims::status", |_, queue| queue.status().await),
    of_queue!("Claims::claimed", |_, queue| queue.claimed(2).await),
    of_queue!("Claims::claimed_after", |_, queue| second_claimed(&queue).await),
    of_queue!("Claims::failed", |_, queue| queue.failed(2).await),
    of_queue!("Claims::failed_after", |_, queue| second_failed(&queue).await),
    of_queue!("Claims::clear_failed", |_, queue| queue.clear_failed(Duration::ZERO).await),
    of_queue!("Claims::remove", |mut it, queue| queue.remove(it.draw_id()).await),
    of_queue!("Claims::revive", |mut it, queue| queue.revive(it.draw_id()).await),
    Method { name: "Claims::close", start: close_queue },
];

const PATIENCE: Duration = Duration::from_secs(2);

const IDS: [&str; 3] = ["1", "2", "3"];

/// One call's view of the program, and its random choices.
pub(super) struct Caller {
    program: Rc<Program>,
    random: Random,
    work_time: Duration,
}

impl Caller {
    pub(super) fn new(program: Rc<Program>, mut random: Random) -> Self {
        let work_time = Duration::from_millis(*random.one_of(&[0, 5, 100, 4_000]));
        Self {
            program,
            random,
            work_time,
        }
    }

    /// Ends a handle by one of the methods that take it by value.
    pub(super) async fn end(mut self, handle: Handle) -> bool {
        match (handle, self.random.below(3)) {
            (Handle::Lease(lease), 0) => {
                let ticket = lease.hand_over(TTL).await.ok();
                let is_ok = ticket.is_some();
                self.program.ticket.replace(ticket);
                is_ok
            }
            (Handle::Lease(lease), _) => lease.release().await.is_ok(),
            (Handle::Leases(leases), _) => leases.release().await.is_ok(),
            (Handle::Claim(claim), 0) => claim.complete().await.is_ok(),
            (Handle::Claim(claim), 1) => claim.set_aside("reason").await.is_ok(),
            (Handle::Claim(claim), _) => claim.release().await.is_ok(),
        }
    }

    /// Lets all callers use what a call has acquired.
    fn keep<T, E>(&self, wrap: fn(T) -> Handle, acquired: Result<T, E>) -> Result<(), E> {
        acquired.map(|held| self.program.handles.add(wrap(held)))
    }

    async fn work(&self) {
        let runtime = &self.program.runtime;
        let end = runtime.now().saturating_add(self.work_time);
        runtime.sleep_until(end).await;
    }

    fn draw_handle(&mut self, is_wanted: fn(&Handle) -> bool) -> Option<Arc<Watched>> {
        let mut handles = self.program.handles.all();
        handles.retain(|watched| is_wanted(watched.handle()));

        (!handles.is_empty()).then(|| Arc::clone(self.random.one_of(&handles)))
    }

    fn draw_ttl(&mut self) -> Duration {
        *self.random.one_of(&[TTL, TTL, TTL / 2])
    }

    fn draw_id(&mut self) -> &'static str {
        IDS[self.random.below(IDS.len())]
    }

    /// Draws whether to close. Each call fails after that, so most seeds must not close.
    fn draw_close(&mut self) -> bool {
        self.random.below(8) == 0
    }
}

/// What a call on a handle has returned.
struct Outcome {
    is_ok: bool,
    reports_loss: bool,
}

impl Outcome {
    fn of_extend(extended: Result<(), Error>) -> Self {
        let reports_loss = match &extended {
            Ok(()) | Err(Error::ExtensionPending | Error::NotExtended(_)) => false,
            Err(Error::LockLost(_)) => true,
            Err(error) => panic!("`extend` has an error that it does not document: {error}"),
        };

        Self {
            is_ok: extended.is_ok(),
            reports_loss,
        }
    }

    fn of_run<E>(done: Result<(), E>) -> Self {
        Self {
            is_ok: done.is_ok(),
            reports_loss: done.is_err(),
        }
    }

    fn of_lost<T>(_reason: T) -> Self {
        Self {
            is_ok: true,
            reports_loss: true,
        }
    }

    /// Compares the outcome with the state of the handle. Returns whether the call has succeeded.
    fn judge(self, watched: &Watched) -> bool {
        if self.reports_loss {
            watched.on_loss_reported();
        }
        self.is_ok
    }
}

fn take_over(caller: Caller) -> Option<Call> {
    let ticket = caller.program.ticket.borrow().clone()?;
    let call = async move {
        let taken = caller.program.lock.take_over(&ticket).await;
        caller.keep(Handle::Lease, taken).is_ok()
    };
    Some(call.boxed_local())
}

fn close_manager(mut caller: Caller) -> Option<Call> {
    let manager = caller.program.manager.clone();
    let call = async move { manager.close().await }.map(|()| true);
    caller.draw_close().then(|| call.boxed_local())
}

fn close_queue(mut caller: Caller) -> Option<Call> {
    let queue = caller.program.queue.clone()?;
    let call = async move { queue.close().await }.map(|()| true);
    caller.draw_close().then(|| call.boxed_local())
}

async fn second_claimed(queue: &Claims<Manual>) -> Result<(), ()> {
    let first = found(queue.claimed(1).await.map(|mut items| items.pop()))?;
    queue.claimed_after(&first, 1).await.map(drop).map_err(drop)
}

async fn second_failed(queue: &Claims<Manual>) -> Result<(), ()> {
    let first = found(queue.failed(1).await.map(|mut items| items.pop()))?;
    queue.failed_after(&first, 1).await.map(drop).map_err(drop)
}

/// Counts a call that has found nothing as failed.
fn found<T, E>(result: Result<Option<T>, E>) -> Result<T, ()> {
    result.ok().flatten().ok_or(())
}
