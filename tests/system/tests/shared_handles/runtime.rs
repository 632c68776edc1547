//! A runtime whose tasks run, and whose clock moves, only when the test says so.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use redlock_driver::{Error, Instant, NotRunning, Runtime};
use redlock_tests::harness::Random;

#[derive(Clone)]
pub(super) struct Manual(Arc<Mutex<State>>);

struct State {
    now: Instant,
    random: Random,
    last_id: u64,
    tasks: BTreeMap<u64, BoxFuture<'static, ()>>,
    woken: BTreeSet<u64>,
    /// The wakers of the sleeps, by their deadlines and ids.
    sleeps: BTreeMap<(Instant, u64), Waker>,
    /// How long the thread stalls before each of its next readings of the clock.
    stalls: Vec<Duration>,
}

impl Manual {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            now: Instant::EPOCH,
            random: Random::new(seed),
            last_id: 0,
            tasks: BTreeMap::new(),
            woken: BTreeSet::new(),
            sleeps: BTreeMap::new(),
            stalls: Vec::new(),
        })))
    }

    /// Polls one of the tasks that are woken. Returns false if there is none.
    pub(super) fn poll_task(&self) -> bool {
        let mut state = self.lock();
        let woken = Vec::from_iter(state.woken.iter().copied());
        if woken.is_empty() {
            return false;
        }

        let id = *state.random.one_of(&woken);
        state.woken.remove(&id);
        let Some(mut task) = state.tasks.remove(&id) else {
            return true;
        };
        drop(state);

        let state = Arc::downgrade(&self.0);
        let waker = Waker::from(Arc::new(TaskWaker { id, state }));
        let polled = task.poll_unpin(&mut Context::from_waker(&waker));
        if polled.is_pending() {
            self.lock().tasks.insert(id, task);
        }
        true
    }

    /// Moves the clock, and wakes the sleeps that end. No task runs meanwhile.
    pub(super) fn advance(&self, by: Duration) {
        let mut state = self.lock();
        state.now = state.now.saturating_add(by);

        let first_later = (state.now, u64::MAX);
        let later = state.sleeps.split_off(&first_later);
        let ended = mem::replace(&mut state.sleeps, later);
        drop(state);

        ended.into_values().for_each(Waker::wake);
    }

    /// Moves the clock to the end of the next sleep, but by `limit` at most.
    pub(super) fn advance_to_next_sleep(&self, limit: Duration) {
        let state = self.lock();
        let next = state.sleeps.keys().next();
        let left = next.map_or(limit, |(at, _)| at.saturating_since(state.now));
        drop(state);

        self.advance(left.min(limit));
    }

    /// Runs the tasks for this long, each as soon as it is woken.
    pub(super) fn run_for(&self, span: Duration) {
        let end = self.now().saturating_add(span);
        loop {
            while self.poll_task() {}

            let left = end.saturating_since(self.now());
            if left.is_zero() {
                return;
            }
            self.advance_to_next_sleep(left);
        }
    }

    /// Runs the tasks until the future is ready.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = Box::pin(future);
        for _ in 0..10_000 {
            if let Some(output) = future.as_mut().now_or_never() {
                return output;
            }
            self.run_for(Duration::from_millis(1));
        }
        panic!("the call hangs");
    }

    /// Lets the tasks run for `span` within a later call of `now`, as if the caller's thread had
    /// stalled there. `earlier_readings` calls pass before that.
    pub(super) fn stall_in_reading(&self, earlier_readings: usize, span: Duration) {
        let mut stalls = vec![Duration::ZERO; earlier_readings];
        stalls.insert(0, span);
        self.lock().stalls = stalls;
    }

    /// Drops the tasks, which would otherwise keep the runtime alive.
    pub(super) fn stop(&self) {
        loop {
            let tasks = mem::take(&mut self.lock().tasks);
            if tasks.is_empty() {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Runtime for Manual {
    fn now(&self) -> Instant {
        let stall = self.lock().stalls.pop().unwrap_or_default();
        if !stall.is_zero() {
            self.run_for(stall);
        }
        self.lock().now
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        let runtime = self.clone();
        let id = self.lock().next_id();

        poll_fn(move |cx| {
            let mut state = runtime.lock();
            if state.now >= deadline {
                return Poll::Ready(());
            }

            // The replaced waker is dropped outside the lock, because it may own this runtime.
            let replaced = state.sleeps.insert((deadline, id), cx.waker().clone());
            drop(state);
            drop(replaced);
            Poll::Pending
        })
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        let mut state = self.lock();
        let id = state.next_id();
        state.tasks.insert(id, task.boxed());
        state.woken.insert(id);
        Ok(())
    }

    fn here(&self) -> Option<impl Eq + Send + Sync + 'static> {
        Some(())
    }

    fn fill_with_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        let mut state = self.lock();
        bytes.fill_with(|| state.random.byte());
        Ok(())
    }

    fn wall_clock_micros(&self) -> u64 {
        let elapsed = self.now().saturating_since(Instant::EPOCH);
        elapsed.as_micros().try_into().unwrap()
    }
}

struct TaskWaker {
    id: u64,
    state: Weak<Mutex<State>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if let Some(state) = self.state.upgrade() {
            state.lock().unwrap().woken.insert(self.id);
        }
    }
}
