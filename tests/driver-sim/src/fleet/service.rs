//! Starts a fleet, offers its load, and plays its event.

use std::mem::take;
use std::sync::{Arc, Mutex};

use super::figures::{Figures, Second};
use super::plan::{Call, Event, Plan};
use super::pod::{FIRST_LEADER, Ledger, Pod};
use crate::choices::{Choices, Millis};
use crate::seeds::size;
use crate::world::capacity::Capacity;
use crate::world::handle::{World, pause};
use crate::world::history::Role;
use crate::world::state::State;

/// Plays a plan, and checks its figures.
pub(super) async fn play(plan: Plan, world: World, choices: Choices) {
    world.count(plan.call.name());
    world.count(plan.event.name());
    let mut service = Service::new(plan, &world, choices).await;
    service.start_pods().await;

    let begun_at = world.now();
    service.begin_event();
    let mut seconds = service.offer(plan.event_rate(), plan.seconds).await;

    // In a long run, this outlasts the leases that were not renewed since the event, and two
    // lifetimes of the connections that were opened in it.
    let tail = size(plan.recovery_seconds().total() + 5, 60);
    seconds.extend(service.offer(plan.ordinary_rate(), tail).await);

    count_commands(&world.state(), begun_at, &mut seconds);
    Figures::new(plan, seconds).check(&mut world.state());

    if plan.call == Call::BesideStandbys {
        service.check_succession().await;
    }
}

struct Service {
    plan: Plan,
    world: World,
    choices: Choices,
    pods: Vec<Arc<Pod>>,
    ledger: Arc<Mutex<Ledger>>,
}

impl Service {
    async fn new(plan: Plan, world: &World, choices: Choices) -> Self {
        let bytes_per_second = plan.capacity * bytes_of_request(plan, world).await;
        let capacity = Capacity::new(bytes_per_second, plan.connection_cost(), plan.period);
        world.state().backlog.capacity = Some(capacity);

        let ledger = Arc::default();
        let pod = |client| Pod::new(world, client, plan.call, Arc::clone(&ledger));
        Self {
            plan,
            world: world.clone(),
            choices,
            pods: (0..plan.managers as usize).map(pod).collect(),
            ledger,
        }
    }

    /// Starts the pods. Except in a cold start, it spreads their renewals, and offers some ordinary load.
    async fn start_pods(&mut self) {
        let is_cold = self.plan.event == Event::ColdStart;
        let interval = if is_cold {
            0
        } else {
            20_000 / self.plan.managers
        };

        for (number, pod) in self.pods.iter().enumerate() {
            self.world.spawn(Arc::clone(pod).start(number));
            pause(interval).await;
        }

        if !is_cold {
            self.offer(self.plan.ordinary_rate(), size(2, 6)).await;
        }
    }

    fn begin_event(&self) {
        let span = self.plan.seconds * 1_000;
        let mut state = self.world.state();

        for node in 0..self.plan.nodes {
            let end = state.now + span;
            state.disturb_node(node, end + self.plan.recovery_seconds().total() * 1_000);

            match self.plan.event {
                Event::Stall => state.freeze(node, span),
                Event::SilentCut | Event::Partition => state.drop_packets(node, span),
                Event::LostReplies => state.drop_replies(node, span),
                Event::SlowServer => capacity(&mut state).slow_down_until(end),
                Event::Peak | Event::ColdStart => {}
            }
        }
    }

    /// Begins `rate` requests in each of these seconds, whether or not earlier ones have ended.
    async fn offer(&mut self, rate: u64, seconds: u64) -> Vec<Second> {
        const STEPS: u64 = 100;
        let mut series = Vec::new();

        for _ in 0..seconds {
            let links_before = self.world.state().links.len();
            for step in 0..STEPS {
                for _ in rate * step / STEPS..rate * (step + 1) / STEPS {
                    self.begin_request();
                }
                pause(1_000 / STEPS).await;
            }
            series.push(self.end_second(links_before));
        }
        series
    }

    fn begin_request(&mut self) {
        // One resource is in demand, so that callers meet also among many resources.
        let number = if self.choices.one_in(50) {
            0
        } else {
            self.choices.within(1..=self.plan.resources)
        };

        let pod = &self.pods[self.choices.below(self.pods.len())];
        self.world.spawn(Arc::clone(pod).serve(resource(number)));
    }

    fn end_second(&self, links_before: usize) -> Second {
        let mut ledger = self.ledger.lock().unwrap();
        let held = ledger
            .leaders
            .iter()
            .filter(|(_, it)| it.is_valid())
            .count();

        let mut state = self.world.state();
        Second {
            served: take(&mut ledger.served),
            failed: take(&mut ledger.failed),
            completed: take(&mut ledger.completed),
            last_error: take(&mut ledger.last_error),
            held: held as u64,
            connections: (state.links.len() - links_before) as u64,
            backlog: capacity(&mut state).idle_at().saturating_sub(state.now),
            old_keys: count_old_keys(&state),
            ..Second::default()
        }
    }

    /// Releases the lease of the first pod, and demands that exactly one standby has taken over.
    async fn check_succession(&self) {
        self.ledger
            .lock()
            .unwrap()
            .leaders
            .retain(|(name, _)| name != FIRST_LEADER);
        pause(5_000).await;

        let successors = self.ledger.lock().unwrap().successors;
        let message = format_args!("{successors} standbys have taken over");
        self.world
            .state()
            .require("standby", successors == 1, message);
    }
}

/// Measures how many bytes a server gets for one request, when it has the scripts and nothing else to do.
async fn bytes_of_request(plan: Plan, world: &World) -> u64 {
    let pod = Pod::new(world, 0, plan.call, Arc::default());
    for _ in 0..2 {
        world.state().backlog.capacity = Some(Capacity::new(u64::MAX, 0, 1));
        pod.serve_alone(&resource(0)).await;
        pause(100).await;
    }

    capacity(&mut world.state()).charged_bytes() / plan.nodes as u64
}

/// Adds the acquires and deletes that the servers have executed to the seconds from `begun_at` on.
fn count_commands(state: &State, begun_at: Millis, seconds: &mut [Second]) {
    let commands = state.history.commands.values().flatten();
    for command in commands.filter(|command| command.at >= begun_at) {
        if let Some(second) = seconds.get_mut((command.at - begun_at) as usize / 1_000) {
            second.acquires += u64::from(command.role == Role::Acquire);
            second.deletes += u64::from(command.role == Role::Delete);
        }
    }
}

/// Counts the keys of requests that are older than 10 s. No request holds its lease for that long.
fn count_old_keys(state: &State) -> u64 {
    let ttl = state.scenario.clients[0].config.ttl().as_millis();
    let latest_expiry = state.now + ttl - 10_000;

    let at_node = |node: usize| {
        let keys = state.servers[node].memory.keys(state.instant());
        keys.filter(|key| key.starts_with(PREFIX))
            .filter(|key| state.expiry(node, key) < Some(latest_expiry))
            .count() as u64
    };
    (0..state.scenario.nodes).map(at_node).sum()
}

const fn capacity(state: &mut State) -> &mut Capacity {
    state.backlog.capacity.as_mut().unwrap()
}

fn resource(number: u64) -> String {
    format!("{PREFIX}{number:07}")
}

const PREFIX: &str = "order:";
