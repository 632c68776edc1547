//! The settings of a model: its clients and nodes, the faults, and the bounds.

use std::time::Duration;

use redlock_core::{Config, Instant, LeaseMachine, LeaseSpec, Patience, Renewal, Token};

use crate::coverage::Coverage;

/// The step of time. It equals the margin that is taken off a ttl when the drift factor is zero, so that an error of
/// one tick matters.
pub const TICK: Duration = Duration::from_millis(2);

/// The key of the lease.
pub(crate) const RESOURCE: &str = "lock";
/// The key of the fencing counter.
pub(crate) const FENCING_KEY: &str = "fence";

/// The settings of a model. All times are in ticks.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The number of nodes that clients are configured with.
    pub nodes: usize,
    /// The possible actions of each client.
    pub plans: Vec<Plan>,
    /// The last tick.
    pub horizon: u8,
    /// The ttl of keys.
    pub ttl: u8,
    /// The operation timeout.
    pub timeout: u8,
    /// Whether leases have fencing tokens.
    pub fenced: bool,
    /// The fencing counters of the servers at the start. The rest have none.
    pub counters: Vec<u8>,
    /// How often on the whole path an acquire of another resource takes a number from a counter.
    pub other_acquires: u8,
    /// The order in which commands and replies arrive.
    pub order: Order,
    /// The largest number of connections that may have commands in flight or lost when time advances.
    pub behind: usize,
    /// How finely the time between two ticks is divided.
    pub grain: Grain,
    /// How punctual clients handle timers.
    pub timers: Timers,
    /// How precise the clocks of nodes are.
    pub clocks: Clocks,
    /// The number of hints on the whole path. A hint that changes nothing does not count. Any client may get one about
    /// any node at any moment.
    pub hints: u8,
    /// The faults that a lease must tolerate.
    pub faults: Faults,
    /// The broken assumption, which a lease cannot tolerate.
    pub sabotage: Sabotage,
    /// The situations that must occur on some path.
    pub coverage: Vec<Coverage>,
}

/// The requests that a client may make. It makes each at any moment at which its machine accepts it.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of acquires.
    pub acquires: u8,
    /// The number of attempts of an acquire.
    pub attempts: u8,
    /// The pause between two attempts, before jitter. Zero is less than a tick.
    pub pause: u8,
    /// The time limit of an acquire, instead of a number of attempts.
    pub time_limit: Option<u8>,
    /// The number of extensions.
    pub extensions: u8,
    /// The ttls of extensions.
    pub ttls: Vec<u8>,
    /// The interval of automatic renewal.
    pub renewal: Option<u8>,
    /// The span of `hold_at_least`.
    pub hold_at_least: Option<u8>,
    /// Whether the client may release the lease.
    pub releases: bool,
    /// Whether the client may abandon its handle.
    pub abandons: bool,
    /// Whether renewals repair nodes.
    pub repairs: bool,
    /// Whether different fencing numbers are settled in a second step.
    pub shares_counter: bool,
    /// Whether the client may hand the lease over after an extension.
    pub hands_over: bool,
    /// Whether its acquires are take-overs. They wait for a ticket.
    pub takes_over: bool,
    /// Whether its attempts are admitted at any time, or never. Otherwise they are admitted at once.
    pub waits_for_admission: bool,
    /// Whether an attempt that only lacks replies stays open, and is repeated if its connection breaks.
    pub stays_open: bool,
    /// For how long its acquire may wait for replicas. With a value, each yes is deferred until its reply arrives.
    pub awaits_replicas: Option<u8>,
    /// Whether it waits in a line: it begins with a pause, may skip attempts, and gives a hinted one its full timeout.
    pub waits_in_line: bool,
    /// Whether its runtime may stop, which ends the lease or abandons it unused.
    pub stops: bool,
    /// What its wall clock shows at each acquire, in microseconds.
    pub wall_clock: Option<u64>,
}

/// The order in which commands and replies between one client and one node arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// First in, first out, as on one connection.
    Fifo,
    /// Any order, as if each command had a connection of its own.
    Any,
}

/// How finely a moment is divided: the time between two ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grain {
    /// A command is executed in one step, and its reply arrives in another.
    Fine,
    /// Both are one step where the order makes no difference. The worlds at the end of each moment are the same, with
    /// far fewer paths. Only for independent nodes and connections in order.
    ///
    /// A reply that arrives in the moment in which its command was executed can arrive at once, unless another command
    /// reached the node in between. So [`Action::ExecuteAndReply`] includes those. All other commands of the moment can
    /// be executed at its end: see [`Action::EndMoment`].
    ///
    /// [`Action::ExecuteAndReply`]: crate::Action::ExecuteAndReply
    /// [`Action::EndMoment`]: crate::Action::EndMoment
    Coarse,
    /// Both are always one step: commands may be late, but replies are not. For any order and any number of clients.
    Whole,
}

/// How punctual clients handle timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timers {
    /// Clients handle every timer when it is due.
    Punctual,
    /// Clients handle a timer at any time after it is due, or never.
    Late,
}

/// How precise the clocks of nodes are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clocks {
    /// They run as fast as those of the clients.
    Exact,
    /// Each key expires as early as the drift allows.
    Fast,
    /// Each key expires at any time between the earliest that the drift allows and the end of its ttl.
    Free,
    /// Each key expires at any time, so leases may overlap. Only fencing tokens are checked then.
    Wrong,
}

/// The number of faults on the whole path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Faults {
    /// Broken connections. Commands without a reply may still be executed, and later ones can overtake them.
    pub breaks: u8,
    /// Commands that a node refuses.
    pub refusals: u8,
}

/// A broken assumption, or a defect of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// Nothing is broken.
    None,
    /// One node restarts once without its data.
    RestartEmpty,
    /// The clock of one node jumps forward once, one tick further than the drift allows.
    ClockJump,
    /// The last two nodes are one server.
    SameServer,
    /// All attempts of a client use the same token.
    OneToken,
    /// A reply to an old attempt counts as one to the current attempt.
    OldReplies,
    /// A delayed release is sent as an extension, so the token stays in the key.
    TokenKept,
    /// The second step raises a counter without comparing the token.
    OwnerNotCompared,
    /// In the second step, a node that gave more than the chosen number counts for it.
    LargerNumberCounts,
    /// A take-over replaces any token.
    TicketNotCompared,
}

impl Setup {
    /// Creates a model with one connection per client and node, and with clocks as fast as the drift allows. There are
    /// no other faults.
    #[must_use]
    pub fn new(nodes: usize, horizon: u8, plans: impl Into<Vec<Plan>>) -> Self {
        Self {
            nodes,
            plans: plans.into(),
            horizon,
            ttl: 3,
            timeout: 2,
            fenced: false,
            counters: Vec::new(),
            other_acquires: 0,
            order: Order::Fifo,
            behind: usize::MAX,
            grain: Grain::Fine,
            timers: Timers::Punctual,
            clocks: Clocks::Fast,
            hints: 0,
            faults: Faults::default(),
            sabotage: Sabotage::None,
            coverage: Vec::new(),
        }
    }

    /// Creates the machine of a client.
    pub(crate) fn machine(&self, client: usize) -> LeaseMachine {
        let plan = &self.plans[client];
        let mut config = Config::builder()
            .ttl(ticks(self.ttl))
            .operation_timeout(ticks(self.timeout))
            .attempts(plan.attempts.into())
            // A delay of 0 becomes a pause of a millisecond without jitter: the next attempt is due at the next tick.
            .retry_delay(ticks(plan.pause))
            .auto_renew(Renewal::Off)
            .repair(plan.repairs)
            .fencing_by_clock(false)
            .drift_factor(0.0);
        if let Some(interval) = plan.renewal {
            config = config.auto_renew(ticks(interval));
        }
        if let Some(span) = plan.hold_at_least {
            config = config.hold_at_least(ticks(span));
        }
        let names: Vec<_> = (0..self.nodes)
            .map(|node| format!("n{node}").into())
            .collect();
        let mut spec = LeaseSpec::new(RESOURCE, names, config.build().unwrap()).unwrap();
        if self.fenced {
            spec = spec.with_fencing(FENCING_KEY).unwrap();
        }
        if plan.shares_counter {
            spec = spec.with_shared_counter();
        }

        let mut machine = LeaseMachine::new(spec, base_token(client), 0);
        // As in the driver, only a take-over needs no admission.
        if !plan.takes_over {
            machine.require_admission();
        }
        if plan.stays_open {
            machine.keep_attempts_open();
        }
        machine
    }

    /// Returns the server behind a node.
    pub(crate) fn server(&self, node: usize) -> usize {
        match self.sabotage {
            Sabotage::SameServer => node.min(self.servers() - 1),
            _ => node,
        }
    }

    pub(crate) fn servers(&self) -> usize {
        self.nodes - usize::from(self.sabotage == Sabotage::SameServer)
    }
}

impl Plan {
    /// Creates a plan with a single acquire of a single attempt.
    #[must_use]
    pub fn once() -> Self {
        Self {
            acquires: 1,
            attempts: 1,
            pause: 0,
            time_limit: None,
            extensions: 0,
            ttls: vec![2, 4],
            renewal: None,
            hold_at_least: None,
            releases: false,
            abandons: false,
            repairs: false,
            shares_counter: false,
            hands_over: false,
            takes_over: false,
            waits_for_admission: false,
            stays_open: false,
            awaits_replicas: None,
            waits_in_line: false,
            stops: false,
            wall_clock: None,
        }
    }

    pub(crate) fn patience(&self, now: u8) -> Patience {
        match self.time_limit {
            Some(span) => Patience::Until(instant(now + span)),
            None => Patience::Attempts(self.attempts.into()),
        }
    }
}

/// Returns the token from which a client's machine derives those of its attempts.
pub(crate) fn base_token(client: usize) -> Token {
    let mut bytes = [0; Token::LEN];
    bytes[0] = b'A' + u8::try_from(client).unwrap();
    Token::from_bytes(bytes)
}

pub(crate) fn ticks(number: u8) -> Duration {
    TICK * number.into()
}

pub(crate) fn instant(tick: u8) -> Instant {
    Instant::from_epoch(ticks(tick))
}
