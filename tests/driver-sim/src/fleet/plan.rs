//! Describes a fleet, its load, and the event that interrupts it.

use std::fmt;

use crate::checks::verdict::Bound;
use crate::choices::{Choices, Millis};
use crate::coverage::listed;
use crate::exemptions::Exemption;
use crate::scenario::{ConnectionKind, Scenario};
use crate::several::setup::calm_scenario;

#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) managers: u64,
    pub(super) nodes: usize,
    pub(super) distance: Millis,
    /// With `Multiplexed`, connections have TLS.
    pub(super) connection: ConnectionKind,
    /// A sidecar makes the TLS handshakes, so the clients do not wait for them.
    pub(super) has_sidecar: bool,
    /// Servers run once in this time.
    pub(super) period: Millis,
    /// How many requests the servers can take in a second.
    pub(super) capacity: u64,
    /// The ordinary load, in percent of the capacity.
    pub(super) load: u64,
    /// The load during a peak, in percent of the capacity.
    pub(super) peak: u64,
    /// How many resources the requests share.
    pub(super) resources: u64,
    pub(super) call: Call,
    pub(super) event: Event,
    /// How long the event lasts.
    pub(super) seconds: u64,
}

listed! {
    /// What a request does.
    Call {
        TryAcquire,
        Acquire,
        AcquireWithin,
        Holder,
        Probe,
        /// It calls `acquire`, while each manager is a standby for the lease of the first.
        BesideStandbys,
        /// It adds an item to a queue, for which each manager has a worker.
        Queue,
    }
}

listed! {
    /// What interrupts the ordinary load.
    Event {
        /// The servers accept connections and bytes, and execute nothing.
        Stall,
        Peak,
        /// All managers connect at once, under the ordinary load.
        ColdStart,
        /// The open connections die silently, and new ones work.
        SilentCut,
        /// Commands are executed, but no packet of a server arrives.
        LostReplies,
        /// No packet arrives, for longer than a lease lasts.
        Partition,
        /// The servers have a quarter of their capacity.
        SlowServer,
    }
}

impl Plan {
    /// A stall of 3 s for 100 managers, at under half of the capacity.
    pub(super) const STALL: Self = Self {
        managers: 100,
        nodes: 1,
        distance: 1,
        connection: ConnectionKind::Stream,
        has_sidecar: false,
        period: 1,
        capacity: 700,
        load: 43,
        peak: 200,
        resources: 100_000,
        call: Call::Acquire,
        event: Event::Stall,
        seconds: 3,
    };

    /// Twice the capacity for 5 s.
    pub(super) const PEAK: Self = Self {
        event: Event::Peak,
        seconds: 5,
        ..Self::STALL
    };

    /// Draws a plan. Seven seeds from a multiple of seven have each call and each event, and 49 have each pair.
    ///
    /// The first seven have small fleets, because they are those of an ordinary run.
    pub(super) fn choose(seed: u64, choices: &mut Choices) -> Self {
        let round = seed as usize / Call::ALL.len();
        let call = Call::ALL[seed as usize % Call::ALL.len()];
        let event = Event::ALL[(seed as usize + round) % Event::ALL.len()];

        let most = match round {
            0 => 6,
            _ => choices.one_of(&[10, 10, 30, 30, 30, 100, 100, 300, 1_000]),
        };
        let managers = choices.within(most / 2..=most);

        // Renewals and idle waiters must leave room for the ordinary load.
        let cycles = (managers * choices.within(3..=12)).clamp(40, 1_000);
        let capacity = match call {
            Call::Holder => 5 * cycles,
            Call::BesideStandbys => cycles.max(10 * managers),
            Call::Queue => cycles.max(3 * managers),
            _ => cycles,
        };

        let seconds = match event {
            Event::ColdStart | Event::SilentCut => 0,
            Event::Stall | Event::LostReplies => choices.within(1..=10),
            Event::Peak | Event::SlowServer => choices.within(4..=20),
            Event::Partition => 60,
        };

        Self {
            managers,
            nodes: if call != Call::Queue && choices.one_in(5) {
                3
            } else {
                1
            },
            distance: choices.one_of(&[1, 1, 5, 30]),
            connection: if choices.one_in(4) {
                ConnectionKind::Multiplexed
            } else {
                ConnectionKind::Stream
            },
            has_sidecar: seed.is_multiple_of(2),
            period: choices.one_of(&[1, 1, 1, 100]),
            capacity,
            load: choices.within(20..=45),
            // A queue keeps the excess of a peak, and works it off afterwards.
            peak: choices.within(120..=if call == Call::Queue { 150 } else { 1_000 }),
            resources: capacity * choices.one_of(&[10, 100]),
            call,
            event,
            seconds,
        }
    }

    /// Divides the fleet and its servers alike, so that each manager has the same load and the same delays.
    pub(super) const fn divided_by(self, divisor: u64) -> Self {
        Self {
            managers: self.managers.div_ceil(divisor),
            capacity: self.capacity / divisor,
            resources: self.resources / divisor,
            ..self
        }
    }

    pub(super) fn scenario(&self) -> Scenario {
        let mut scenario = calm_scenario(self.nodes, self.managers as usize, self.distance);
        for client in &mut scenario.clients {
            client.connection = self.connection;
        }

        // The cost of the handshake is part of that of the connection.
        if self.connection == ConnectionKind::Multiplexed && !self.has_sidecar {
            scenario.slowness.look_up = Some(0);
            scenario.slowness.handshake = Some(0);
        }
        scenario
    }

    /// Returns how many bytes cost a server as much as a new connection. A cycle has about 220.
    pub(super) const fn connection_cost(&self) -> u64 {
        match self.connection {
            ConnectionKind::Multiplexed => 800,
            ConnectionKind::Stream | ConnectionKind::Own => 200,
        }
    }

    /// Returns whether the servers take less than one request a second from each manager, or less than three if
    /// connections cost a handshake or cannot hold acquires back.
    pub(super) const fn is_undersized(&self) -> bool {
        match self.connection {
            ConnectionKind::Multiplexed | ConnectionKind::Own => self.capacity < 3 * self.managers,
            ConnectionKind::Stream => self.capacity < self.managers,
        }
    }

    const fn is_largest_behind_sidecars(&self) -> bool {
        let has_tls = matches!(self.connection, ConnectionKind::Multiplexed);
        has_tls && self.has_sidecar && 2 * self.capacity < 3 * self.managers
    }

    /// Returns whether the server may fall behind again and again, as `docs/operations/overload.md` says.
    pub(super) fn may_not_recover(&self) -> bool {
        self.is_largest_behind_sidecars() && self.event == Event::ColdStart
    }

    /// Returns how long after the end of the event the ordinary rate must be back.
    pub(super) fn recovery_seconds(&self) -> Bound {
        let starts_workers = matches!((self.call, self.event), (Call::Queue, Event::ColdStart));
        let mut bound = Bound::new(10);

        if self.is_undersized() {
            let more = match self.connection {
                // The backlog grows until the second round of late replies.
                ConnectionKind::Own => 13,
                // Clients cannot see what a dial costs there, so the largest fleets may relapse once.
                _ if self.is_largest_behind_sidecars() => 35,
                // Each holder dials a silent server every 1.4 s, because that may have restarted.
                ConnectionKind::Stream | ConnectionKind::Multiplexed => 15,
            };
            bound.allow(Exemption::UndersizedServer, more);
        } else if starts_workers {
            // Once the workers have caught up, they all join the line and send its script, which
            // fails calls for a second. The holders' dials during the start leave them more items.
            bound.allow(Exemption::QueueWorkers, 5);
        }
        bound
    }

    /// Returns how many connections the fleet may open, until the rate must be back.
    pub(super) fn most_connections(&self) -> Bound {
        const FOR_EACH_MANAGER: f64 = 10.0;
        const MARGIN: f64 = 1.1;

        // A queue has a connection of its own. Beside that, each holder dials a silent server every
        // 1.4 s, because that may have restarted. These are the highest figures of a long run.
        let of_workers = match (self.call, self.event) {
            // That is 10.1 in a stall of 7 s, and 11.4 in one of 8 s.
            (Call::Queue, Event::Stall) => 1.0 + 1.3 * self.seconds as f64,
            // The texts of the workers' scripts keep the server behind for about 6 s.
            (Call::Queue, Event::ColdStart) => 11.7,
            _ => 0.0,
        };

        let of_fleet = |each: f64| (each * (self.managers * self.nodes as u64) as f64) as u64;
        let mut bound = Bound::new(of_fleet(FOR_EACH_MANAGER));
        let more = of_fleet(MARGIN * of_workers).saturating_sub(bound.total());
        bound.allow(Exemption::QueueWorkers, more);
        bound
    }

    /// Returns which share of the capacity must be served during the event, if that is a peak.
    pub(super) fn least_share(&self) -> Option<f64> {
        // Each manager learns of a peak from its own timeouts. The backlog from that lasts for seconds, and longer in
        // a larger fleet.
        let is_short_and_steep = self.seconds < 8 && self.peak > 200;
        let is_mostly_onset = is_short_and_steep || self.capacity < 3 * self.managers;

        // These bounds are about half of what is served. Even if no call is served once the backlog
        // has built up, those of the first moments are.
        let before_backlog = 0.3 / self.seconds as f64;
        let is_largest_fleet = self.capacity < 2 * self.managers;

        match self.call {
            _ if self.event != Event::Peak => None,
            // Probes pass no window.
            Call::Probe => Some(before_backlog),
            // Their late replies are wasted, so they are served only if the managers take turns.
            Call::TryAcquire if is_mostly_onset && self.seconds < 20 => Some(before_backlog),
            Call::TryAcquire if is_mostly_onset && !is_largest_fleet => Some(0.25),
            _ if is_largest_fleet && self.seconds < 15 => Some(before_backlog),
            _ if is_largest_fleet => Some(0.2),
            Call::Acquire if is_mostly_onset && self.seconds >= 20 => Some(0.35),
            _ if is_mostly_onset => Some(0.3),
            // Waiters also pay for their lines.
            Call::AcquireWithin => Some(0.3),
            _ if self.seconds < 20 => Some(0.3),
            _ => Some(0.6),
        }
    }

    pub(super) const fn ordinary_rate(&self) -> u64 {
        self.capacity * self.load / 100
    }

    pub(super) const fn event_rate(&self) -> u64 {
        match self.event {
            Event::Peak => self.capacity * self.peak / 100,
            _ => self.ordinary_rate(),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} x {:?}, ", self.managers, self.call)?;
        write!(f, "{} of {}/s, ", self.ordinary_rate(), self.capacity)?;
        write!(
            f,
            "{:?} for {} s at {}/s ",
            self.event,
            self.seconds,
            self.event_rate()
        )?;
        write!(
            f,
            "({} x {:?}, {} ms away, period {} ms)",
            self.nodes, self.connection, self.distance, self.period
        )
    }
}
