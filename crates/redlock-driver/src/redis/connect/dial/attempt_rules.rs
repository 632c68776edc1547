//! Records the steps of a dial's attempts, and decides which attempts are worth their cost. Does no
//! I/O.
//!
//! A TCP handshake or a login costs a server little, so another attempt follows within 2 s. A TLS
//! handshake costs it milliseconds, even if the client has given up. If hundreds of clients began
//! one each second, a server that is behind would never catch up. A provider of credentials may be
//! as expensive. So an attempt that has reached one of these is kept, and the next one to the same
//! addresses follows after 5 s, then 10 s.
//!
//! A *path* is the part of an attempt that connects to one server. On a cluster, there are several.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::Client;
use redlock_core::{Cause, ConnectStep, Instant, Problem};

use super::{CONNECT_TIMEOUT, backoff};
use crate::redis::connect::url::{is_tls, node_name};
use crate::runtime::lock;

/// What the attempts of one dial have reached. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    paths: Arc<Mutex<Vec<PathState>>>,
    is_urgent: bool,
}

/// The steps of one attempt towards one server.
#[derive(Clone)]
pub(in crate::redis) struct Path {
    id: PathId,
    progress: Progress,
}

/// Identifies a path within its dial.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PathId {
    attempt: u32,
    number: usize,
}

struct PathState {
    id: PathId,
    server: Arc<str>,
    is_tls: bool,
    /// Set when the path is allowed to connect to them.
    addresses: Option<Vec<SocketAddr>>,
    /// `None` before the first step, and while a runtime connects that reports no steps.
    step: Option<ConnectStep>,
    step_began_at: Instant,
    finished: Steps,
}

/// The steps of an attempt with their times, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Steps(Vec<(ConnectStep, Duration)>);

impl Progress {
    /// Makes the record of a dial. If that `is_urgent`, its attempts back off less from a silent
    /// server: held leases must reach one that has restarted within its guard.
    pub(crate) fn new(is_urgent: bool) -> Self {
        Self {
            paths: Arc::default(),
            is_urgent,
        }
    }

    pub(super) const fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Whether an attempt is on its way to a server.
    pub(crate) fn has_begun(&self) -> bool {
        !lock(&self.paths).is_empty()
    }

    /// Returns the cause of a timeout, with the furthest step that an attempt has reached.
    pub(crate) fn explain(&self, problem: Problem) -> Cause {
        let furthest = furthest_step(&lock(&self.paths));
        problem.cause().waiting_for(furthest)
    }

    /// Returns the cause when no connection was opened in time.
    pub(crate) fn no_connection(&self) -> Cause {
        self.explain(Problem::NoConnection)
    }

    /// Returns the steps of the attempt that has come furthest. Its last one counts until `now`.
    pub(crate) fn steps(&self, now: Instant) -> Steps {
        let paths = lock(&self.paths);
        let furthest = furthest_step(&paths);
        let Some(path) = paths.iter().find(|path| path.step == furthest) else {
            return Steps::default();
        };

        let mut steps = path.finished.clone();
        if let Some(step) = path.step {
            steps.0.push((step, path.time_in_step(now)));
        }
        steps
    }

    /// Adds a path of this attempt to the server of `client`.
    pub(super) fn begin(&self, now: Instant, attempt: u32, client: &Client) -> Path {
        let mut paths = lock(&self.paths);
        let number = paths.last().map_or(0, |path| path.id.number + 1);
        let id = PathId { attempt, number };

        paths.push(PathState {
            id,
            server: node_name(client),
            is_tls: is_tls(client),
            addresses: None,
            step: None,
            step_began_at: now,
            finished: Steps::default(),
        });
        let progress = self.clone();
        Path { id, progress }
    }

    /// Returns whether a further attempt is to go on when the next one begins.
    pub(super) fn is_worth_keeping(&self, attempt: u32, now: Instant) -> bool {
        let paths = lock(&self.paths);
        let mut of_attempt = paths.iter().filter(|path| path.id.attempt == attempt);
        of_attempt.any(|path| path.is_costly() || path.is_making_progress(now))
    }

    /// Returns whether a server has accepted the connection of any attempt.
    pub(super) fn has_connected(&self) -> bool {
        lock(&self.paths).iter().any(PathState::is_connected)
    }

    pub(super) fn forget_attempt(&self, attempt: u32) {
        lock(&self.paths).retain(|path| path.id.attempt != attempt);
    }
}

impl Path {
    /// Notes that the path begins this step, unless it is in that step already.
    pub(in crate::redis) fn reach(&self, now: Instant, step: Option<ConnectStep>) {
        let mut paths = lock(&self.progress.paths);
        let Some(path) = paths.iter_mut().find(|path| path.id == self.id) else {
            return;
        };
        if path.step == step {
            return;
        }

        if let Some(finished) = path.step {
            let time = path.time_in_step(now);
            path.finished.0.push((finished, time));
        }
        path.step = step;
        path.step_began_at = now;
    }

    /// Lets the path go on to these addresses and returns `None`, or returns until when it has to
    /// wait for other attempts to the same addresses.
    pub(super) fn take_turn(&self, now: Instant, addresses: &[SocketAddr]) -> Option<Instant> {
        let mut paths = lock(&self.progress.paths);
        let own = paths.iter().position(|path| path.id == self.id)?;
        let server = &paths[own].server;
        let others = paths
            .iter()
            .filter(|it| it.id.attempt != self.id.attempt && it.leads_to(server, addresses));

        // The pause doubles with each costly attempt that is still running.
        let pause = match others.clone().filter(|other| other.is_costly()).count() {
            0 => CONNECT_TIMEOUT,
            costly => backoff::BACKGROUND.saturating_mul(1 << (costly - 1).min(8)),
        };

        if let Some(last_progress) = others.map(|other| other.step_began_at).max() {
            let turn = last_progress.saturating_add(pause);
            if now < turn {
                return Some(turn);
            }
        }

        paths[own].addresses = Some(addresses.to_vec());
        None
    }

    /// Ends the path, and returns the step that has failed.
    pub(in crate::redis) fn fail(&self) -> Option<ConnectStep> {
        let mut paths = lock(&self.progress.paths);
        let index = paths.iter().position(|path| path.id == self.id)?;
        paths.remove(index).step
    }
}

fn furthest_step(paths: &[PathState]) -> Option<ConnectStep> {
    paths.iter().filter_map(|path| path.step).max()
}

impl PathState {
    const fn time_in_step(&self, now: Instant) -> Duration {
        now.saturating_since(self.step_began_at)
    }

    /// Returns whether it connects to this server, at all of these addresses.
    fn leads_to(&self, server: &str, addresses: &[SocketAddr]) -> bool {
        let Some(own) = &self.addresses else {
            return false;
        };

        // A resolver may change the order of its answer each time.
        *self.server == *server && addresses.iter().all(|address| own.contains(address))
    }

    fn is_connected(&self) -> bool {
        self.step.is_some_and(|step| step > ConnectStep::Tcp)
    }

    fn is_making_progress(&self, now: Instant) -> bool {
        self.is_connected() && self.time_in_step(now) < CONNECT_TIMEOUT
    }

    /// Returns whether it is asking a provider, or has begun a TLS handshake.
    fn is_costly(&self) -> bool {
        self.step == Some(ConnectStep::Provider) || (self.is_tls && self.is_connected())
    }
}

impl Steps {
    pub(crate) fn total(&self) -> Duration {
        self.0.iter().map(|(_, time)| *time).sum()
    }

    pub(crate) fn last(&self) -> Option<ConnectStep> {
        self.0.last().map(|(step, _)| *step)
    }
}

impl fmt::Display for Steps {
    /// Lists the steps that have taken a tenth of the time or more.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slow = self.0.iter().filter(|(_, time)| *time >= self.total() / 10);
        let texts: Vec<_> = slow
            .map(|(step, time)| format!("{} ms for {step}", time.as_millis()))
            .collect();
        f.write_str(&texts.join(", "))
    }
}
