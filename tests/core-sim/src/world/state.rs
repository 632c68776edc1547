//! The state of a running scenario.

use redlock_core::Ticket;

use crate::choices::Choices;
use crate::invariant::Oracle;
use crate::invariant::observation::Drained;
use crate::mode::Mode;
use crate::options::network::HintOptions;
use crate::options::{Options, RESOURCES};
use crate::report::coverage::CoverageCounter;
use crate::report::describe;
use crate::report::summary::Summary;
use crate::report::trace::Trace;
use crate::system::events::{EventQueue, SimEvent};
use crate::system::participants::Participants;
use crate::system::per_handle::PerHandle;
use crate::violation::InvariantViolation;
use crate::world::network::Network;

/// The result of each step: the first violation ends the scenario.
pub(super) type Step = Result<(), InvariantViolation>;

/// A scenario that is running.
#[derive(Debug)]
pub(crate) struct World {
    pub(super) participants: Participants,
    pub(super) options: Options,
    pub(super) choices: Choices,
    pub(super) events: EventQueue,
    pub(super) network: Network,
    pub(super) hints: HintDelivery,
    /// The random choices of the driver, if the machines get the inputs that only `redlock-driver` gives.
    pub(super) driver: Option<Choices>,
    pub(super) oracle: Oracle,
    pub(super) coverage: CoverageCounter,
    /// The inputs to each machine whose outputs were not taken yet.
    pub(super) drained: PerHandle<Drained>,
    /// The last ticket of each resource.
    pub(super) tickets: [Option<Ticket>; RESOURCES],
    pub(super) event_count: u64,
    /// The number of faults that have got an id.
    pub(super) last_fault_id: u64,
    /// The healing phase has started: there are no more faults.
    pub(super) healing: bool,
    pub(crate) summary: Summary,
    pub(crate) trace: Trace,
}

/// The options and random choices for hints.
#[derive(Debug)]
pub(super) struct HintDelivery {
    pub(super) options: HintOptions,
    /// A fork, so that hints do not change what happens to commands.
    pub(super) choices: Choices,
}

impl World {
    pub(crate) fn new(
        mut choices: Choices,
        mode: Mode,
        mut trace: Trace,
    ) -> Result<Self, InvariantViolation> {
        let mut forked = choices.fork();
        let mut options = Options::draw(&mut choices, mode);
        if mode == Mode::Sound {
            options.draw_batching(&mut forked.fork());
        }
        if matches!(mode, Mode::Sound | Mode::LostCounter) {
            options.draw_fencing(&mut forked.fork().fork(), mode);
        }
        if mode == Mode::Sound {
            options.draw_sets(&mut forked.fork().fork().fork());
            options.draw_spans(&mut forked.fork().fork().fork().fork());
        }
        let mut driver = forked.fork().fork().fork().fork().fork();
        let has_driver = mode == Mode::Sound && driver.chance(500);
        let mut hints = HintOptions::draw(&mut forked, options.ttl);
        if mode.restores() {
            // Each attempt brings further hints without a cause. With long waits on a fast network, that would take more
            // events than a scenario may have.
            hints.spurious = 0;
        }
        trace.header(|| describe::options(&options, &hints));
        let offset = choices.below(100_000);
        let participants = Participants::new(&options, mode, |server| offset * server as u64)?;
        let mut world = Self {
            network: Network::new(
                options.network.clone(),
                options.clients.len(),
                options.servers.len(),
            ),
            hints: HintDelivery::new(hints, forked),
            driver: has_driver.then_some(driver),
            oracle: Oracle::new(&options, mode),
            participants,
            options,
            choices,
            events: EventQueue::default(),
            coverage: CoverageCounter::default(),
            drained: PerHandle::default(),
            tickets: Default::default(),
            event_count: 0,
            last_fault_id: 0,
            healing: false,
            summary: Summary::default(),
            trace,
        };
        if mode.restores() {
            for client in 0..world.participants.clients.len() {
                world.events.add(0, SimEvent::Probe(client));
            }
        }
        for handle in 0..world.participants.handles.len() {
            world.reset_handle(handle);
            world.schedule_first_action(handle);
        }
        Ok(world)
    }

    /// Returns the true time, in nanoseconds since the scenario began.
    pub(crate) const fn now(&self) -> u64 {
        self.participants.now
    }

    /// Starts the records of a new handle, or of one whose process has restarted.
    pub(super) fn reset_handle(&mut self, handle: usize) {
        self.oracle.reset(handle);
        self.coverage.reset(&self.participants, handle);
        self.drained.reset(handle);
    }
}

impl HintDelivery {
    pub(super) const fn new(options: HintOptions, choices: Choices) -> Self {
        Self { options, choices }
    }
}
