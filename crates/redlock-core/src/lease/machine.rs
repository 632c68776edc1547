//! Contains the machine with its requests, its inputs, its outputs and its getters.

use alloc::boxed::Box;
use core::time::Duration;

use super::fencing::proposer::Proposer;
use super::nodes::{Extensions, NodeState, PendingWrite, Round, VoteState};
use super::outbox::{Broadcast, Outbox};
use super::overrides::Overrides;
use super::phase::{Attempt, Held, MIN_PAUSE, Phase, Stage};
use super::release::cleanup::CleanupLog;
use super::release::early_end::EarlyEnd;
use crate::cause::Cause;
use crate::command::{Fault, Kind, Reply, Vote, interpret_kind};
use crate::error::{
    AlreadyHeld, Error, ExtendError, LockLost, LossReason, NotAcquired, NotAcquiredReason, NotHeld,
    Operation, Outcome, ReleaseOutcome,
};
use crate::id::CommandId;
use crate::ignored_by_eq::IgnoredByEq;
use crate::lease::{Event, MachineStats, Output, Patience};
use crate::random::random_up_to;
use crate::spec::LeaseSpec;
use crate::time::Instant;
use crate::token::{FencingToken, Token};

/// Decides when a lease is held, as a state machine without clock, socket, thread or Redis client.
///
/// It returns the commands to send, and takes in the replies and the time. The program that sends
/// the commands is its *driver*. The page `docs/reference/driving-the-core.md` of the source tree
/// explains a whole driver, which is `examples/socket.rs` of this crate. `examples/blocking.rs`
/// drives several nodes, with a thread for each.
///
/// # How to drive it
///
/// 1. Make a request: [`acquire`](Self::acquire), [`extend`](Self::extend),
///    [`release`](Self::release) or [`abandon`](Self::abandon). It fails only if the state does not
///    allow it, or a ttl is out of bounds, and then changes nothing. Its result comes as an event.
/// 2. Call [`poll_output`](Self::poll_output) until it returns [`Output::Wait`]. Send each command
///    with its [`extras`](Self::extras), and handle each [`Event`].
/// 3. Wait for a reply, or until the time in `Wait`. Then call [`handle_reply`](Self::handle_reply)
///    or [`handle_timeout`](Self::handle_timeout), and go back to step 2.
/// 4. Drop the machine when it [`is_settled`](Self::is_settled).
///
/// Replies and timeouts are the machine's *inputs*, and so are the optional
/// [`handle_hint`](Self::handle_hint) and [`set_wall_clock`](Self::set_wall_clock). No input fails.
/// Several requests and inputs may come before the next `poll_output`.
///
/// # Examples
///
/// This driver simulates its node and its clock. It waits until the key of another client has
/// expired, holds the lease until its first renewal, and releases it.
///
/// ```
/// use core::time::Duration;
/// use redlock_core::{
///     Config, Event, Instant, Intent, LeaseMachine, LeaseSpec, MemoryNode, Output, Patience,
///     Renewal, Token, Ttl,
/// };
///
/// let mut now = Instant::EPOCH;
/// let mut node = MemoryNode::new();
///
/// // Another client has the key for one second.
/// let (token, ttl) = (Token::from_bytes([1; 20]), Ttl::new(Duration::from_secs(1))?);
/// node.execute(now, "lock:report", &Intent::SetNxPx { token, ttl });
///
/// let config = Config::builder().auto_renew(Renewal::ThirdOfTtl).build()?;
/// let spec = LeaseSpec::new("lock:report", ["memory".into()], config)?;
/// // A real driver takes the token and the seed from a random source.
/// let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; 20]), 42);
///
/// machine.acquire(now, Patience::Attempts(10))?;
/// while !machine.is_settled() {
///     match machine.poll_output() {
///         Output::Send(command) => {
///             let extras = machine.extras(&command);
///             let (key, intent) = (&command.key, &command.intent);
///             let reply = node.execute_with_extras(now, key, intent, &extras);
///             machine.handle_reply(now, command.id, Ok(reply));
///         }
///         Output::Wait(timer) => {
///             // A real driver sleeps until then, or until a reply arrives.
///             now = timer.unwrap_or(now);
///             machine.handle_timeout(now);
///         }
///         Output::Event(Event::Acquired { .. }) => assert!(machine.is_held(now)),
///         Output::Event(Event::Renewed { .. }) => machine.release(now)?,
///         Output::Event(Event::AcquireFailed(error)) => return Err(error.into()),
///         Output::Event(Event::Lost { .. }) => machine.abandon(now),
///         Output::Event(_) => {}
///     }
/// }
///
/// assert!(now.since_epoch() > Duration::from_secs(10));
/// assert_eq!(node.get(now, "lock:report"), None);
/// # Ok::<(), redlock_core::Error>(())
/// ```
///
/// # What it promises
///
/// - A lease is held only after a quorum said yes, and only until `valid_until`. This time counts
///   from the `now` of the input that sent the commands, so a delay can only shorten it.
/// - After `handle_timeout(t)` and a drain, the next timeout lies after `t`.
/// - `valid_until` grows only by an extension that a quorum granted. The replies to a renewal
///   count after its deadline too, but never after the lease has ended.
/// - Each acquire, extension and release ends with exactly one terminal [`Event`], by
///   its deadline, whatever the nodes do.
/// - One request or input adds at most [`max_outputs`](Self::max_outputs) outputs to the queue.
/// - Hints only make it ask sooner. They grant nothing, and no deadline moves.
/// - The same inputs give the same outputs, byte for byte.
///
/// Two machines are equal if they behave alike from now on. The [`stats`](Self::stats) do not
/// count.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseMachine {
    pub(super) spec: LeaseSpec,
    pub(super) base: Token,
    pub(super) seed: u64,
    pub(super) now: Instant,
    /// The number of the current attempt, counted over the life of the machine. Its token derives
    /// from it.
    pub(super) attempt: u32,
    /// The fencing token of the lease, once it is acquired.
    pub(super) fencing: Option<FencingToken>,
    /// Until when the resource stays locked, also if the lease ends before.
    pub(super) keep_until: Option<Instant>,
    pub(super) early_end: Option<Box<EarlyEnd>>,
    pub(super) overrides: Option<Box<Overrides>>,
    pub(super) proposer: Proposer,
    /// Each attempt waits until the driver admits it.
    pub(super) needs_admission: bool,
    /// Whether overdue attempts [stay open](Self::keep_attempts_open).
    pub(super) keeps_attempts_open: bool,
    pub(super) phase: Phase,
    pub(super) round: Round,
    pub(super) nodes: Box<[NodeState]>,
    pub(super) extensions: Extensions,
    pub(super) cleanup: CleanupLog,
    pub(super) outbox: Outbox,
    pub(super) stats: IgnoredByEq<MachineStats>,
    /// For how long timers have been overdue since the last grant.
    pub(super) lag: IgnoredByEq<Duration>,
}

/// The state of a [`LeaseMachine`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LeaseState {
    /// There is no lease, and none was requested.
    Idle,
    /// A lease was requested. The machine makes an attempt, or waits for the next one.
    Acquiring,
    /// The lease is held, as of the last input. It may have ended since: see
    /// [`LeaseMachine::is_held`].
    Held,
    /// The lease ended before it was released.
    Lost(LossReason),
    /// The lease was released, but the outcome is not known yet.
    Releasing,
}

/// Construction, and the driver's loop.
impl LeaseMachine {
    /// Creates a machine without a lease.
    ///
    /// `base` must be 20 bytes from a cryptographic random source, fresh for this machine: the
    /// tokens of all its attempts derive from it. `seed` determines the jitter. It need not be
    /// secret, but should differ between contenders.
    #[must_use]
    pub fn new(spec: LeaseSpec, base: Token, seed: u64) -> Self {
        let nodes = spec.nodes().len();
        Self {
            base,
            seed,
            now: Instant::EPOCH,
            attempt: 0,
            fencing: None,
            keep_until: None,
            early_end: None,
            overrides: None,
            proposer: Proposer::for_lease(&spec),
            needs_admission: false,
            keeps_attempts_open: false,
            phase: Phase::Idle,
            round: Round::new(),
            nodes: (0..nodes).map(|_| NodeState::new()).collect(),
            extensions: Extensions::for_nodes(nodes),
            cleanup: CleanupLog::for_nodes(nodes),
            outbox: Outbox::new(),
            stats: IgnoredByEq::default(),
            lag: IgnoredByEq::default(),
            spec,
        }
    }

    /// Returns the next thing to do. [`Output::Wait`] means that the queue is empty.
    pub fn poll_output(&mut self) -> Output {
        let output = self.outbox.pop(&self.spec, self.base);
        output.unwrap_or_else(|| Output::Wait(self.next_wake()))
    }

    /// Takes in the reply to the command `id`, or the fault that stands in for it.
    ///
    /// Replies may come in any order, late, more than once, or never. A reply that the machine does
    /// not wait for is counted and changes nothing.
    pub fn handle_reply(&mut self, now: Instant, id: CommandId, reply: Result<Reply, Fault>) {
        self.input(now, |machine| {
            machine.round.is_reading = reply.is_ok();
            machine.dispatch_reply(id, reply);
            machine.round.is_reading = false;

            if machine.round.has_unacknowledged() {
                machine.review_unacknowledged();
            }
        });
    }

    /// Tells the machine the time. The call may come early, late, or without need.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.input(now, |machine| {
            machine.stats.0.forgotten_cleanups += machine.cleanup.forget(machine.now) as u64;
            match &machine.phase {
                Phase::Acquiring(_) => machine.acquire_timeout(),
                Phase::Held(_) => machine.hold_timeout(),
                Phase::Releasing => machine.decide_release(),
                Phase::Idle | Phase::Lost(_) => {}
            }
        });
    }

    /// Returns how many outputs one request or input can add to the queue, for this many nodes: two
    /// commands per node and two events. The commands are the cleanup of one attempt and the
    /// acquire of the next, or a renewal and a repair.
    #[must_use]
    pub const fn max_outputs(nodes: usize) -> usize {
        2 * nodes + 2
    }

    /// Runs one request or input. The machine's time never goes back. A lease whose time is over is
    /// lost before `act` runs.
    pub(super) fn input<T>(&mut self, now: Instant, act: impl FnOnce(&mut Self) -> T) -> T {
        if now < self.now {
            self.stats.0.clock_regressions += 1;
        }
        self.measure_lag(now);
        self.now = self.now.max(now);

        // Only the assertion below needs the length, and counting it walks the queue.
        let before = if cfg!(debug_assertions) {
            self.outbox.len()
        } else {
            0
        };
        self.lose_by_time();
        let result = act(self);
        debug_assert!(self.outbox.len() - before <= Self::max_outputs(self.nodes.len()));
        result
    }

    /// Passes a reply to the part that awaits it. A reply that no part awaits is only counted.
    fn dispatch_reply(&mut self, id: CommandId, reply: Result<Reply, Fault>) {
        if let Some(index) = self.nodes.iter().position(|node| node.awaits_acquire(id)) {
            let repair = self.nodes[index].pending_write() == PendingWrite::Repair;
            let vote = self.interpret_acquire(repair, reply);
            if self.nodes[index].is_restoring() {
                self.on_restore_reply(index, id, vote);
            } else {
                self.on_acquire_reply(index, id, vote);
            }
        } else if let Some(position) = self.extensions.find(id) {
            let vote = interpret_kind(Kind::CompareAndPexpire, reply);
            self.on_extension_reply(position, id, vote);
        } else if let Some(position) = self.cleanup.find(id) {
            self.on_cleanup_reply(position, id, reply);
        } else if let Some(index) = self.awaits_raise(id) {
            // The command that raises a fencing counter replies 1 or 0, as an extension does.
            self.on_raise_reply(index, interpret_kind(Kind::CompareAndPexpire, reply));
        } else if id.get() < self.outbox.next_id() {
            // The command is ours, but it has a reply already or is not awaited any more.
            self.stats.0.stale_replies += 1;
        } else {
            self.stats.0.unknown_replies += 1;
        }
    }
}

/// Requests.
impl LeaseMachine {
    /// Requests the lease. Ends with [`Event::Acquired`] or [`Event::AcquireFailed`].
    ///
    /// Each attempt sends an acquire with a token of its own to all nodes at once. It is decided as
    /// soon as a quorum said yes or has become impossible. After a failed attempt the machine
    /// deletes the token at every node. The next attempt comes after `retry_delay` plus 0 to 50 %
    /// of it, or sooner: see [`handle_hint`](Self::handle_hint).
    ///
    /// With fencing, the quorum must have given the same number. If it gave different ones, the
    /// attempt is repeated at once, up to two times. With [`Patience::Attempts`], repetitions are
    /// part of their attempt and share its timeout.
    ///
    /// # Errors
    /// [`AlreadyHeld`] while a lease is held or another request is unfinished. A lost lease can be
    /// requested again.
    pub fn acquire(&mut self, now: Instant, patience: Patience) -> Result<(), AlreadyHeld> {
        self.input(now, |machine| {
            machine.begin_acquire(patience)?;
            machine.begin_attempt(Attempt::Scheduled);
            Ok(())
        })
    }

    /// Extends the lease to `ttl`, counted from this call. Ends with [`Event::Extended`] or
    /// [`Event::ExtendFailed`].
    ///
    /// Later automatic renewals use the same ttl. An extension never creates a key and takes no new
    /// fencing token.
    ///
    /// The ttl may be shorter than before. Then the lease ends that early as soon as the extension
    /// is sent, whatever the nodes reply, because any of them may have set the shorter ttl.
    ///
    /// The lease may be extended by less than `ttl`, if a shorter extension or renewal has no reply
    /// yet: a node may execute that one after this one.
    ///
    /// # Errors
    /// Nothing was sent if this fails: [`Error::Config`] for a ttl out of bounds,
    /// [`Error::NotHeld`], [`Error::LockLost`], [`Error::ExtensionPending`].
    pub fn extend(&mut self, now: Instant, ttl: Duration) -> Result<(), Error> {
        self.input(now, |machine| {
            let ttl = machine.spec.config().check_ttl(ttl)?;
            let pending = machine.extension_pending();
            match &mut machine.phase {
                Phase::Held(_) if pending => Err(Error::ExtensionPending),
                // A renewal is in progress. The extension starts when it has ended.
                Phase::Held(held) if machine.round.live => {
                    held.queued = Some(ttl);
                    Ok(())
                }
                Phase::Held(_) => {
                    machine.begin_extension(Operation::Extend, ttl);
                    Ok(())
                }
                Phase::Lost(reason) => Err(LockLost { reason: *reason }.into()),
                Phase::Idle | Phase::Acquiring(_) | Phase::Releasing => Err(NotHeld.into()),
            }
        })
    }

    /// Releases the lease. It is not held from this call on. Ends with [`Event::Released`] or
    /// [`Event::ReleaseFailed`].
    ///
    /// Sends one compare-and-delete to every node and does not repeat it as an acquire is repeated.
    /// The event comes as soon as the outcome is certain; the machine cleans up the other nodes
    /// afterwards.
    ///
    /// - [`ReleaseOutcome::Released`]: a quorum is free of our token for good, and no node that had
    ///   granted the key has lost it; or a quorum deleted the key. If the acquire has no reply yet,
    ///   "not there" does not make a node free: the acquire may still be executed.
    /// - [`ReleaseOutcome::AlreadyExpired`]: fewer nodes than a quorum can have held our token
    ///   until now. Comes at once if the lease was lost before.
    /// - [`Event::ReleaseFailed`]: too few nodes are known to be free by the operation timeout, or
    ///   too few can still become so.
    ///
    /// "Not there" from a node that never granted the key does not count as a loss.
    ///
    /// Before the end of [`hold_at_least`](crate::ConfigBuilder::hold_at_least), the keys get the
    /// remaining time as their ttl instead of being deleted. See
    /// [`delayed_release`](Self::delayed_release). Then [`ReleaseOutcome::Released`] needs a yes
    /// from a quorum: a node without our key keeps nothing locked.
    ///
    /// # Errors
    /// [`NotHeld`] when there is no lease to release.
    pub fn release(&mut self, now: Instant) -> Result<(), NotHeld> {
        self.input(now, |machine| match machine.phase {
            Phase::Held(_) => {
                machine.end_extension(ExtendError::NotHeld(NotHeld));
                machine.give_up_restores();
                machine.nodes.iter_mut().for_each(NodeState::on_release);

                machine.round.begin(
                    Operation::Release,
                    machine.now,
                    machine.operation_deadline(),
                );

                // In a release, the replies to the deletes are votes.
                let first = machine.start_cleanup();
                for (node, number) in machine.nodes.iter_mut().zip(0_u8..) {
                    node.vote = VoteState::Pending(first.after(number));
                }

                machine.phase = Phase::Releasing;
                Ok(())
            }
            Phase::Lost(_) => {
                machine.start_cleanup();
                machine.end_release(Event::Released(ReleaseOutcome::AlreadyExpired));
                Ok(())
            }
            Phase::Idle | Phase::Acquiring(_) | Phase::Releasing => Err(NotHeld),
        })
    }

    /// Gives up the lease or the acquire, for a caller that has gone away.
    ///
    /// An acquire ends as cancelled, and a lease with [`Event::Lost`] and [`LossReason::Closed`].
    /// Either way the machine deletes the token at every node. A release that has started
    /// continues.
    pub fn abandon(&mut self, now: Instant) {
        self.input(now, |machine| match &machine.phase {
            Phase::Idle | Phase::Releasing => {}
            Phase::Acquiring(acquiring) => {
                // In the other stages, each attempt so far has failed and started its cleanup.
                if matches!(acquiring.stage, Stage::Attempting(_)) {
                    machine.start_cleanup();
                }
                let quorum = if machine.awaits_admission() {
                    machine.unsent_report(&Outcome::NotAwaited)
                } else {
                    machine.attempt_report().quorum
                };
                machine.fail_acquire(NotAcquired {
                    reason: NotAcquiredReason::Cancelled,
                    quorum,
                });
            }
            Phase::Held(_) => {
                machine.lose(LossReason::Closed);
                machine.start_cleanup();
                machine.phase = Phase::Idle;
            }
            Phase::Lost(_) => {
                machine.start_cleanup();
                machine.phase = Phase::Idle;
            }
        });
    }
}

/// Getters.
impl LeaseMachine {
    /// Returns the state of the machine, as of the last input.
    #[must_use]
    pub const fn state(&self) -> LeaseState {
        match &self.phase {
            Phase::Idle => LeaseState::Idle,
            Phase::Acquiring(_) => LeaseState::Acquiring,
            Phase::Held(_) => LeaseState::Held,
            Phase::Lost(reason) => LeaseState::Lost(*reason),
            Phase::Releasing => LeaseState::Releasing,
        }
    }

    /// Returns when the lease ends, or `None` if none is held.
    #[must_use]
    pub fn valid_until(&self) -> Option<Instant> {
        self.phase.held().map(Held::end)
    }

    /// Whether the lease is held at `now`.
    #[must_use]
    pub fn is_held(&self, now: Instant) -> bool {
        self.valid_until()
            .is_some_and(|end| now.max(self.now) < end)
    }

    /// Returns the token of the current attempt.
    #[must_use]
    pub const fn token(&self) -> Token {
        self.base.for_attempt(self.attempt)
    }

    /// Returns the fencing token of the lease that is held, if it takes one.
    #[must_use]
    pub const fn fencing_token(&self) -> Option<FencingToken> {
        match &self.phase {
            Phase::Held(_) => self.fencing,
            _ => None,
        }
    }

    /// Returns the resource, nodes and settings of the lease.
    #[must_use]
    pub const fn spec(&self) -> &LeaseSpec {
        &self.spec
    }

    /// Whether the machine can be dropped: there is no lease, no request and no unfinished cleanup,
    /// and all outputs have been taken.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        matches!(self.phase, Phase::Idle) && self.cleanup.is_empty() && self.outbox.is_empty()
    }

    /// Whether [`poll_output`](Self::poll_output) would return a command or an event, not
    /// [`Output::Wait`].
    #[must_use]
    pub fn has_output(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Returns the counts of rare conditions.
    #[must_use]
    pub const fn stats(&self) -> MachineStats {
        self.stats.0
    }
}

// Helpers that several phases share.
impl LeaseMachine {
    pub(super) fn operation_deadline(&self) -> Instant {
        self.now.saturating_add(self.spec.operation_timeout())
    }

    /// Counts the nodes that may hold our key.
    pub(super) fn possible_holders(&self) -> usize {
        self.nodes.iter().filter(|node| node.may_hold()).count()
    }

    /// Returns the cause of each fault in the current round.
    pub(super) fn causes(&self) -> impl Iterator<Item = &Cause> {
        self.nodes.iter().filter_map(|node| node.vote.cause())
    }

    pub(super) fn acquire_kind(&self) -> Kind {
        if self.spec.fencing_key().is_some() {
            Kind::FencedAcquire
        } else {
            Kind::SetNxPx
        }
    }

    /// Interprets the reply to an acquire or a repair, before or after its attempt was decided.
    #[inline]
    pub(super) fn interpret_acquire(&self, repair: bool, reply: Result<Reply, Fault>) -> Vote {
        match &reply {
            // An acquire of several resources is refused with the position of the key that is
            // taken.
            Ok(reply) if self.spec.resources().len() > 1 && reply.taken_key().is_some() => Vote::No,
            // A repair stores the key of a held lease again, and so takes no new fencing token.
            _ if repair => interpret_kind(Kind::SetNxPx, reply),
            _ => interpret_kind(self.acquire_kind(), reply),
        }
    }

    /// Returns a delete of the current token at every node. Other commands to all nodes start from
    /// it too.
    pub(super) fn broadcast(&self) -> Broadcast {
        Broadcast {
            deadline: self.operation_deadline(),
            ttl: self.spec.config().ttl(),
            attempt: self.attempt,
            kind: Kind::CompareAndDelete,
            next: 0,
            end: self.nodes.len() as u8,
        }
    }

    /// Returns `pause` plus a uniform random 0 to 50 % of it, but at least [`MIN_PAUSE`].
    pub(super) fn jittered(&self, pause: Duration) -> Duration {
        let seed = self.seed ^ self.outbox.next_id().rotate_left(32);
        let jitter = random_up_to(pause / 2, seed);
        pause.saturating_add(jitter).max(MIN_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn max_outputs_is_two_commands_per_node_and_two_events() {
        assert_eq!([1, 3, 5].map(LeaseMachine::max_outputs), [4, 8, 12]);
    }

    #[test]
    fn machine_with_untaken_events_is_not_settled() {
        let spec = LeaseSpec::new("lock", ["node".into()], Config::default()).unwrap();
        let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; Token::LEN]), 1);
        assert!(machine.is_settled());
        machine
            .acquire(Instant::EPOCH, Patience::Attempts(1))
            .unwrap();
        while machine.poll_output() != Output::Wait(machine.next_timeout().map(|(at, _)| at)) {}
        machine.handle_reply(Instant::EPOCH, CommandId::new(0), Ok(Reply::Ok));
        machine.release(Instant::EPOCH).unwrap();
        machine.handle_reply(Instant::EPOCH, CommandId::new(1), Ok(Reply::Int(1)));
        assert_eq!(machine.state(), LeaseState::Idle);
        assert!(!machine.is_settled(), "its events have not been taken");
        while !matches!(machine.poll_output(), Output::Wait(_)) {}
        assert!(machine.is_settled());
    }
}
