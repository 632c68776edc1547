//! Draws what happens next: a call begins, is polled or is dropped, a task runs, time passes, or a
//! server fails.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_driver::{Instant, MemoryServer, Runtime as _};
use redlock_tests::harness::Random;

use crate::handles::Handles;
use crate::methods::{Call, Caller, METHODS, Method};
use crate::program::{Program, TTL};

/// How many steps a seed draws, before the servers recover and all calls must end.
const STEPS: usize = 1_500;

const MAX_OPEN_CALLS: usize = 8;

/// Far longer than the time limit of any call, on the clock of the test.
const END_LIMIT: Duration = Duration::from_secs(60);

pub(super) struct Schedule {
    seed: u64,
    random: Random,
    program: Rc<Program>,
    open: Vec<OpenCall>,
    ended: Vec<EndedCall>,
}

#[derive(Debug, PartialEq)]
pub(super) struct EndedCall {
    pub(super) method: &'static str,
    pub(super) is_ok: bool,
    at: Instant,
}

struct OpenCall {
    method: &'static str,
    future: Call,
    /// The waker of the last poll. Only its wake-up counts.
    waker: Arc<CallWaker>,
    /// For how many steps the call is left waiting, even if it is woken.
    neglected_for: usize,
}

struct CallWaker {
    is_woken: AtomicBool,
    /// Set if the woken caller preempts the thread that wakes it, and looks at the handles.
    observed: Option<Arc<Handles>>,
}

impl Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);

        if let Some(handles) = &self.observed
            && !thread::panicking()
        {
            handles.observe();
        }
    }
}

impl Schedule {
    /// Runs one seed, and returns its calls in the order of their ends.
    pub(super) fn run(seed: u64) -> Vec<EndedCall> {
        let mut random = Random::new(seed);
        let mut schedule = Self {
            seed,
            program: Rc::new(Program::draw(&mut random)),
            random,
            open: Vec::new(),
            ended: Vec::new(),
        };

        for _ in 0..STEPS {
            schedule.step();
        }
        schedule.finish();
        std::mem::take(&mut schedule.ended)
    }

    fn step(&mut self) {
        match self.random.below(100) {
            0..14 => self.begin_call(),
            14..48 => self.poll_drawn_call(),
            48..84 => _ = self.program.runtime.poll_task(),
            84..93 => self.pass_time(),
            93..95 => self.neglect_call(),
            95 => self.drop_call(),
            96 => self.end_handle(),
            97 => self.change_server(),
            // `check` passes the time to a lease, so it must not follow each step.
            _ => self.program.handles.observe(),
        }

        for call in &mut self.open {
            call.neglected_for = call.neglected_for.saturating_sub(1);
        }
    }

    /// Demands that each call ends. `close` comes last, because it could hide a call that hangs.
    fn finish(&mut self) {
        self.program.servers.iter().for_each(recover);
        self.await_calls(|method| !method.ends_with("::lost"));

        // Without replies, each lease is lost.
        self.program.servers.iter().for_each(MemoryServer::hang);
        self.await_calls(|_| true);
        self.program.servers.iter().for_each(recover);

        for _ in 0..2 {
            let manager = self.program.manager.clone();
            let close = async move { manager.close().await }.map(|()| true);
            self.add_call("the last close", close.boxed_local());
        }
        self.await_calls(|_| true);
        self.program.handles.observe();
    }

    /// Runs all calls and tasks without delay, until no call of these methods is open.
    fn await_calls(&mut self, must_end: fn(&str) -> bool) {
        let runtime = self.program.runtime.clone();
        let deadline = runtime.now().saturating_add(END_LIMIT);

        while let Some(call) = self.open.iter().find(|call| must_end(call.method)) {
            assert!(runtime.now() < deadline, "{} hangs", call.method);

            if let Some(index) = self.open.iter().position(OpenCall::is_woken) {
                self.poll_call(index);
            } else if !runtime.poll_task() {
                runtime.advance_to_next_sleep(TTL);
            }
        }
    }

    fn begin_call(&mut self) {
        if self.open.len() >= MAX_OPEN_CALLS {
            return;
        }

        // Callers meet most often if they use the same method, or the same lease.
        let method = match self.random.below(4) {
            0 => self.draw_method(|name| name.ends_with("::extend")),
            1 => self.draw_open_method(),
            _ => self.draw_method(|_| true),
        };

        if let Some(call) = (method.start)(self.new_caller()) {
            self.add_call(method.name, call);
        }
    }

    fn draw_open_method(&mut self) -> &'static Method {
        let open = Vec::from_iter(self.open.iter().map(|call| call.method));
        self.draw_method(|name| open.contains(&name))
    }

    /// Draws one of the methods that are preferred, or any if none is.
    fn draw_method(&mut self, is_preferred: impl Fn(&str) -> bool) -> &'static Method {
        let preferred = Vec::from_iter(METHODS.iter().filter(|it| is_preferred(it.name)));
        if preferred.is_empty() {
            return self.random.one_of(METHODS);
        }
        preferred[self.random.below(preferred.len())]
    }

    fn new_caller(&mut self) -> Caller {
        let random = Random::new(self.random.number());
        Caller::new(Rc::clone(&self.program), random)
    }

    fn add_call(&mut self, method: &'static str, future: Call) {
        let waker = self.new_waker();
        waker.is_woken.store(true, Ordering::Relaxed);

        self.open.push(OpenCall {
            method,
            future,
            waker,
            neglected_for: 0,
        });
    }

    fn new_waker(&mut self) -> Arc<CallWaker> {
        let preempts = self.random.below(2) == 0;
        Arc::new(CallWaker {
            is_woken: AtomicBool::new(false),
            observed: preempts.then(|| Arc::clone(&self.program.handles)),
        })
    }

    /// Polls a call that is woken. Now and then it polls one that is not, as `select!` does.
    fn poll_drawn_call(&mut self) {
        let is_spurious = self.random.below(20) == 0;
        let may_poll =
            |call: &OpenCall| is_spurious || (call.is_woken() && call.neglected_for == 0);

        let indices = (0..self.open.len()).filter(|index| may_poll(&self.open[*index]));
        let indices = Vec::from_iter(indices);
        if !indices.is_empty() {
            let index = *self.random.one_of(&indices);
            self.poll_call(index);
        }
    }

    fn poll_call(&mut self, index: usize) {
        let waker = self.new_waker();
        let call = &mut self.open[index];
        call.waker = Arc::clone(&waker);

        let waker = Waker::from(waker);
        let Poll::Ready(is_ok) = call.future.poll_unpin(&mut Context::from_waker(&waker)) else {
            return;
        };

        let method = self.open.remove(index).method;
        let at = self.program.runtime.now();
        self.ended.push(EndedCall { method, is_ok, at });
    }

    fn neglect_call(&mut self) {
        if let Some(index) = self.draw_open_call() {
            self.open[index].neglected_for = self.random.below(200);
        }
    }

    fn drop_call(&mut self) {
        if let Some(index) = self.draw_open_call() {
            self.open.remove(index);
        }
    }

    fn draw_open_call(&mut self) -> Option<usize> {
        (!self.open.is_empty()).then(|| self.random.below(self.open.len()))
    }

    /// Gives up the oldest handle. If calls still use it, the last of them drops it.
    fn end_handle(&mut self) {
        let Some(watched) = self.program.handles.pop().and_then(Arc::into_inner) else {
            return;
        };

        let is_dropped = self.random.below(3) == 0;
        if !is_dropped {
            let end = self.new_caller().end(watched.into_handle());
            self.add_call("the end of a handle", end.boxed_local());
        }
    }

    fn pass_time(&mut self) {
        let runtime = &self.program.runtime;
        match self.random.below(100) {
            // The whole process stalls.
            0 => runtime.advance(TTL),
            1..30 => runtime.advance_to_next_sleep(TTL / 6),
            _ => runtime.advance_to_next_sleep(Duration::from_millis(10)),
        }
    }

    fn change_server(&mut self) {
        let server = self.random.one_of(&self.program.servers);
        match self.random.below(12) {
            0 => server.hang(),
            1 => server.refuse(true),
            2 => server.restart_empty(),
            3..6 => server.set_reply_delay(Duration::from_millis(self.random.number() % 20)),
            _ => recover(server),
        }
    }
}

impl Drop for Schedule {
    /// Prints the seed of a failure. After a success, frees what the tasks and the handles keep
    /// alive of each other.
    fn drop(&mut self) {
        if thread::panicking() {
            println!("REDLOCK_FIRST_SEED={}", self.seed);
            return;
        }

        while self.program.handles.pop().is_some() {}
        self.program.runtime.stop();
    }
}

impl OpenCall {
    fn is_woken(&self) -> bool {
        self.waker.is_woken.load(Ordering::Relaxed)
    }
}

fn recover(server: &MemoryServer) {
    server.resume();
    server.refuse(false);
}
