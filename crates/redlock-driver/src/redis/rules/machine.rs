//! The state of a node, and its outputs.

use std::collections::VecDeque;
use std::hash::BuildHasher as _;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use foldhash::quality::FixedState;
use redlock_core::{Cause, ErrorClass, Instant, Quarantine};

use super::cluster_redirects::ShardState;
use super::host_name::HostTrust;
use super::idle_connection::Patience;
use super::pipeline::{Delivery, Entry, Liveness, Mode, Pipeline};
use super::repeated_releases::PendingReleases;
use super::sentinel::FailoverState;
use crate::redis::codec::Capabilities;
use crate::redis::connect::{CONNECT_TIMEOUT, Progress, backoff};
use crate::request::{HealthEvent, HealthTracker, OpenReleases, RequestId};

/// Owns all that a node knows of its connections and requests. `S` receives the reply to a request.
///
/// - It dials at the first request. Meanwhile requests wait, first in, first out, each up to its deadline. If the dial
///   fails or is late, the node is *down*: requests fail at once with the cause. A dial that is late goes on.
/// - A node that is down dials again after a random pause of half a second at most, if a request has come since the last
///   dial or a release is pending. Otherwise it leaves the dial to the next request, which waits for it.
/// - A connection that has not replied for the timeout of a request is *retired*: another one is opened, and the old one
///   is kept for the replies that are missing. If it replies before the other is open, it is used again. After an I/O
///   error a connection is closed. If a second connection in a row ends without any reply, the node is down.
/// - A release also goes to each retired connection on which the acquire of its token is unanswered.
/// - A release is sent again until its reply is final or its key must have expired. No other request is sent again
///   while its earlier try may still be executed.
/// - Each request that is not cancelled gets one reply at most, and gets it when the machine stops at the latest.
/// - The numbers of unanswered requests, pending releases and retired connections are bounded.
pub(crate) struct NodeMachine<S> {
    pub(super) phase: Phase,
    pub(super) dial: Dial,
    /// The user keeps the one connection alive. It is never tested or replaced.
    pub(super) is_unmanaged: bool,
    /// The connection that is in use or being tested.
    pub(super) current: Option<Pipeline<S>>,
    /// Replaced connections that have unanswered requests, the oldest first.
    pub(super) retired: Vec<Pipeline<S>>,
    /// Requests that are not written yet, in the order of their ids.
    pub(super) waiting: VecDeque<Entry<S>>,
    pub(super) releases: PendingReleases<S>,
    /// Set if the server is a primary of a cluster.
    pub(super) shard: Option<Box<ShardState<S>>>,
    /// Set if sentinels name the server.
    pub(super) failover: Option<Box<FailoverState<S>>>,
    /// What the next connection begins with.
    pub(super) capabilities: Capabilities,
    /// What is known of the last restart of the current server, if there is a restart guard.
    pub(super) quarantine: Option<Quarantine>,
    /// How many replicas must confirm a write. Set it before the first request.
    pub(crate) replicas: u32,
    /// After how long a dial is late: the timeout of the most patient request so far, and at least [`CONNECT_TIMEOUT`].
    pub(crate) connect_timeout: Duration,
    /// How far the last dial has come.
    pub(crate) progress: Progress,
    pub(super) host: HostTrust,
    /// Set if connections have TLS.
    pub(crate) patience: Option<Patience>,
    /// When the last dial began, or since when requests wait for it.
    pub(super) dialled_at: Instant,
    /// A request has come since then.
    pub(super) is_used: bool,
    /// Failed dials, and connections without any reply, since the last reply.
    pub(super) failures: u32,
    /// Dials because of an error reply, since the last write.
    pub(super) redials: u32,
    /// From when the current connection needs a test.
    pub(super) idle_at: Instant,
    /// From when the current connection is to be replaced.
    pub(super) replace_at: Instant,
    /// Gets what replies and failures say about the server. Set it before the first request.
    pub(crate) health: Arc<HealthTracker>,
    /// The earliest timeout of the requests since the last reply.
    pub(super) reply_due: Option<Instant>,
    /// Nothing is due before this.
    pub(super) timer: Option<Instant>,
    /// The generation of the connection that was in use last.
    pub(super) last_generation: u64,
    /// How many connections have been opened. Each has its number as its generation.
    pub(super) opened: u64,
    pub(super) last_id: RequestId,
    pub(super) replies: VecDeque<Delivery<S>>,
    pub(super) outputs: VecDeque<Output>,
    random: u64,
}

#[derive(Debug, PartialEq)]
pub(super) enum Phase {
    /// No request has come yet, or the runtime has stopped.
    Idle,
    Connecting,
    /// The connection was idle. It is used again if it replies before another one is open. If the dial has failed, it
    /// has until `until`.
    Testing {
        until: Instant,
        dial_failure: Option<Cause>,
        /// Requests wait for the end of the test.
        has_probe: bool,
    },
    Up,
    Down(Cause),
    /// The sentinels replace the primary. There is no connection and no dial, and requests wait.
    Failover,
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dial {
    None,
    At(Instant),
    Running,
}

/// What the task of the node has to do or to log.
#[derive(Debug, PartialEq)]
pub(crate) enum Output {
    /// Open a connection, in place of any dial in progress. Pass the result to `on_dialled` or `on_dial_failed`.
    Dial,
    CancelDial,
    /// There are requests for another primary of the cluster.
    Redirected,
    /// Read the replies that have arrived. The task does that before it takes any output.
    Read,
    /// Drop the connection of this generation, and its calls.
    Close(u64),
    /// The connection of this generation is not in use any more.
    Left(u64, Reason),
    /// The connections are closed, because the host name has left their server.
    Moved,
    /// A connection stays in use beyond its lifetime, because the dial has failed.
    NotReplaced(Cause),
    /// The state that users see has changed.
    Health(HealthEvent),
    /// A reply needs evidence from the sentinels. It was read at this time, or is expected then.
    AskSentinels(Instant),
    /// The server refuses `WAIT` with this error, or accepts it again.
    WaitRefused(Option<Cause>),
    /// The server has this replica online, which is left out until it is seen again.
    ReplicaOnline(Arc<str>),
    /// The sentinels have begun a failover, or name another primary.
    Failover {
        has_moved: bool,
    },
    /// After such an error another connection is opened, for the `count`-th time in a row.
    Redial {
        class: ErrorClass,
        count: u32,
    },
}

/// Why a connection is left.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reason {
    /// A request had no reply in time.
    Stalled,
    Broken(Cause),
    /// A new connection is open, or this one has not passed its test.
    Replaced,
}

impl<S> NodeMachine<S> {
    /// Makes a machine that opens its own connections.
    pub(crate) fn new(restart_guard: Option<Duration>) -> Self {
        Self {
            phase: Phase::Idle,
            dial: Dial::None,
            is_unmanaged: false,
            current: None,
            retired: Vec::new(),
            waiting: VecDeque::new(),
            releases: PendingReleases::new(),
            shard: None,
            failover: None,
            capabilities: Capabilities::default(),
            quarantine: restart_guard.map(Quarantine::new),
            replicas: 0,
            connect_timeout: CONNECT_TIMEOUT,
            progress: Progress::default(),
            host: HostTrust::default(),
            patience: None,
            dialled_at: Instant::EPOCH,
            is_used: false,
            failures: 0,
            redials: 0,
            idle_at: Instant::EPOCH,
            replace_at: Instant::EPOCH,
            health: Arc::default(),
            reply_due: None,
            timer: None,
            last_generation: 0,
            opened: 0,
            last_id: RequestId::default(),
            replies: VecDeque::new(),
            outputs: VecDeque::new(),
            random: 0,
        }
    }

    /// Makes a machine for a user's connection. It never dials, and writes each request by itself.
    pub(crate) fn unmanaged() -> Self {
        let current = Some(Pipeline::new(
            0,
            Capabilities::of_several_servers(),
            Mode::Singly,
        ));
        Self {
            phase: Phase::Up,
            is_unmanaged: true,
            current,
            ..Self::new(None)
        }
    }

    /// Sets the seed of the pauses.
    pub(crate) const fn seed(&mut self, seed: u64) {
        self.random = seed;
    }

    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Whether the task has not seen yet that its dial is replaced. That dial may lead to a former primary, so its result
    /// must not be passed on as that of the new one.
    pub(crate) fn has_new_dial(&self) -> bool {
        self.outputs.contains(&Output::Dial)
    }

    /// Moves the replies for callers to the end of `replies`.
    pub(crate) fn take_replies(&mut self, replies: &mut VecDeque<Delivery<S>>) {
        if self.replies.is_empty() {
            return;
        }
        if replies.is_empty() {
            mem::swap(&mut self.replies, replies);
        } else {
            replies.append(&mut self.replies);
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout).
    pub(crate) const fn next_timeout(&self) -> Option<Instant> {
        self.timer
    }

    /// Counts the requests that wait, are on the current connection, or whose replies are held back.
    pub(crate) fn unanswered(&self) -> usize {
        let leaving = self.shard.as_ref().map_or(0, |shard| shard.entries().len());
        self.waiting.len()
            + self.current.as_ref().map_or(0, Pipeline::len)
            + leaving
            + self.count_held()
    }

    /// Whether a release is being sent again, on a connection that may reply.
    pub(crate) fn has_pending_releases(&self) -> bool {
        let retired = self
            .retired
            .iter()
            .filter(|connection| connection.liveness != Liveness::Stale);
        let leaving = self.shard.iter().flat_map(|shard| shard.entries());
        let written = self
            .current
            .iter()
            .chain(retired)
            .flat_map(Pipeline::entries);
        let mut sent = written
            .chain(leaving)
            .chain(self.held().map(|(_, entry)| entry));
        !self.releases.waiting.is_empty() || sent.any(|entry| entry.repeat.is_some())
    }

    /// Returns the releases that have no final reply. One that is on several connections is there several times.
    pub(crate) fn open_releases(&self) -> OpenReleases {
        let leaving = self.shard.iter().flat_map(|shard| shard.entries());
        let written = self
            .current
            .iter()
            .chain(&self.retired)
            .flat_map(Pipeline::entries);
        let pending = self.releases.waiting.iter().map(|(_, entry)| entry);
        let all = written
            .chain(leaving)
            .chain(&self.waiting)
            .chain(pending)
            .chain(self.held().map(|(_, entry)| entry));
        let open = all
            .filter(|it| it.is_open_release())
            .filter_map(|it| it.request.to_open_release());
        OpenReleases {
            open: open.collect(),
            confirmed: self.releases.confirmed,
        }
    }

    /// Whether the node is down, or has been and has not replied since. A server that accepts connections and then resets
    /// them is up for a moment after each dial.
    pub(crate) const fn is_failing(&self) -> bool {
        self.is_down() || self.failures > 1
    }

    pub(super) const fn is_down(&self) -> bool {
        matches!(self.phase, Phase::Down(_))
    }

    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed)
    }

    pub(super) const fn is_up(&self) -> bool {
        matches!(self.phase, Phase::Up)
    }

    /// Whether the requests that wait may be written on the current connection.
    pub(super) const fn takes_requests(&self) -> bool {
        matches!(
            self.phase,
            Phase::Up
                | Phase::Testing {
                    has_probe: false,
                    ..
                }
        )
    }

    pub(super) fn is_current(&self, generation: u64) -> bool {
        self.current
            .as_ref()
            .is_some_and(|connection| connection.generation == generation)
    }

    /// Returns the connection of this generation, and the requests that wait at the node.
    #[inline]
    pub(super) fn connection(
        &mut self,
        generation: u64,
    ) -> Option<(&mut Pipeline<S>, &VecDeque<Entry<S>>)> {
        let mut all = self.current.iter_mut().chain(&mut self.retired);
        Some((
            all.find(|connection| connection.generation == generation)?,
            &self.waiting,
        ))
    }

    pub(super) fn wake_at(&mut self, at: Instant) {
        self.timer = Some(self.timer.map_or(at, |timer| timer.min(at)));
    }

    /// Returns a random pause after this many failures in a row. Without a failure there is none.
    pub(super) fn pause(&mut self, failures: u32, longest: Duration) -> Duration {
        self.random = self.random.wrapping_add(1);
        match failures {
            0 => Duration::ZERO,
            _ => backoff::pause(
                failures,
                longest,
                FixedState::default().hash_one(self.random),
            ),
        }
    }
}
