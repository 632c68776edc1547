//! Records the steps of a dial's attempts, and decides which attempts are worth their cost. Does no I/O.
//!
//! A TCP handshake or a login costs a server little, so another attempt follows each second. A TLS handshake costs it
//! milliseconds, even if the client has given up. If hundreds of clients began one each second, a server that is behind
//! would never catch up. A provider of credentials may be as expensive. So an attempt that has reached one of these is
//! kept, and the next one to the same addresses follows after 5 s, then 10 s.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_core::{Cause, ConnectStep, Instant, Problem};

use super::{CONNECT_TIMEOUT, backoff};
use crate::runtime::lock;

/// What the attempts of one dial have reached. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Vec<PathState>>>);

/// The number of an attempt, and of one of its paths.
pub(super) type PathId = (u32, usize);

struct PathState {
    id: PathId,
    server: Arc<str>,
    is_tls: bool,
    /// Set when the path is allowed to connect to them.
    addresses: Option<Vec<SocketAddr>>,
    /// Each step with its beginning. A runtime of the user's reports no steps.
    steps: Vec<(Option<ConnectStep>, Instant)>,
}

/// The steps of an attempt with their times, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Steps(Vec<(ConnectStep, Duration)>);

impl Progress {
    /// Whether an attempt is on its way to a server.
    pub(crate) fn has_begun(&self) -> bool {
        !lock(&self.0).is_empty()
    }

    /// Returns the cause of a timeout, with the furthest step that an attempt has reached.
    pub(crate) fn explain(&self, problem: Problem) -> Cause {
        problem
            .cause()
            .waiting_for(lock(&self.0).iter().filter_map(|path| path.last().0).max())
    }

    /// Returns the cause when no connection was opened in time.
    pub(crate) fn no_connection(&self) -> Cause {
        self.explain(Problem::NoConnection)
    }

    /// Returns the steps of the attempt that has come furthest. Its last one counts until `now`.
    pub(crate) fn steps(&self, now: Instant) -> Steps {
        let paths = lock(&self.0);
        let Some(path) = paths.iter().rev().max_by_key(|path| path.last().0) else {
            return Steps::default();
        };
        let ends = path
            .steps
            .iter()
            .skip(1)
            .map(|(_, since)| *since)
            .chain([now]);
        let times = path.steps.iter().zip(ends);
        Steps(
            times
                .filter_map(|((step, since), end)| Some(((*step)?, end.saturating_since(*since))))
                .collect(),
        )
    }

    pub(super) fn begin(
        &self,
        now: Instant,
        attempt: u32,
        server: Arc<str>,
        is_tls: bool,
    ) -> PathId {
        let mut paths = lock(&self.0);
        let id = (attempt, paths.last().map_or(0, |path| path.id.1 + 1));
        paths.push(PathState {
            id,
            server,
            is_tls,
            addresses: None,
            steps: vec![(None, now)],
        });
        id
    }

    pub(super) fn reach(&self, id: PathId, now: Instant, step: Option<ConnectStep>) {
        if let Some(path) = lock(&self.0)
            .iter_mut()
            .find(|path| path.id == id && path.last().0 != step)
        {
            path.steps.push((step, now));
        }
    }

    /// Lets a path go on to these addresses, or returns when it may.
    pub(super) fn take_turn(
        &self,
        id: PathId,
        now: Instant,
        addresses: &[SocketAddr],
    ) -> Option<Instant> {
        let mut paths = lock(&self.0);
        let own = paths.iter().position(|path| path.id == id)?;
        let is_same = |other: &&PathState| {
            // A resolver may change the order of its answer each time.
            let is_known = |known: &Vec<_>| addresses.iter().all(|address| known.contains(address));
            other.id.0 != id.0
                && other.server == paths[own].server
                && other.addresses.as_ref().is_some_and(is_known)
        };
        let others = || paths.iter().filter(is_same);
        let pause = match others().filter(|other| other.is_costly()).count() {
            0 => CONNECT_TIMEOUT,
            costly => backoff::BACKGROUND.saturating_mul(1 << (costly - 1).min(8)),
        };
        let turn = others()
            .map(|other| other.last().1.saturating_add(pause))
            .max()
            .filter(|turn| now < *turn);
        if turn.is_none() {
            paths[own].addresses = Some(addresses.to_vec());
        }
        turn
    }

    /// Whether a further attempt goes on when the next one begins. Forgets it otherwise.
    pub(super) fn keep(&self, attempt: u32, now: Instant) -> bool {
        let mut paths = lock(&self.0);
        let is_moving = |path: &PathState| {
            path.is_connected() && now.saturating_since(path.last().1) < CONNECT_TIMEOUT
        };
        let keeps = paths
            .iter()
            .any(|path| path.id.0 == attempt && (path.is_costly() || is_moving(path)));
        paths.retain(|path| keeps || path.id.0 != attempt);
        keeps
    }

    /// Forgets an attempt that has failed. Returns whether a server has accepted the connection of another one.
    pub(super) fn has_other_connected(&self, failed: u32) -> bool {
        let mut paths = lock(&self.0);
        paths.retain(|path| path.id.0 != failed);
        paths.iter().any(PathState::is_connected)
    }

    pub(super) fn forget_path(&self, id: PathId) -> Option<ConnectStep> {
        lock(&self.0)
            .extract_if(.., |path| path.id == id)
            .last()?
            .last()
            .0
    }
}

impl PathState {
    fn last(&self) -> (Option<ConnectStep>, Instant) {
        self.steps.last().copied().unwrap_or((None, Instant::EPOCH))
    }

    fn is_connected(&self) -> bool {
        self.last().0 > Some(ConnectStep::Tcp)
    }

    fn is_costly(&self) -> bool {
        self.last().0 == Some(ConnectStep::Provider) || (self.is_tls && self.is_connected())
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
