//! The programs that meet each history. Each has its own clients and keys.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use redlock_tests::harness::Server;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::client::Client;
use super::holders::Holders;
use super::network::Network;
use super::queue::Queue;
use super::schedule::Schedule;
use super::tally::{Outcome, Tally};
use super::{PATIENCE, POLL_INTERVAL, TTL};
use crate::failure::Failure;
use crate::subject::Kind;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    /// Locks a new resource for each request.
    Requests,
    /// Does the same, and keeps trying for [`PATIENCE`].
    PatientRequests,
    /// Holds one renewed lease.
    Leader,
    /// Three clients ask for one lock at the same times. Each has another history.
    Contenders,
    /// Processes the items of a producer that meets no fault.
    Worker,
}

impl Program {
    pub(super) const ALL: [Self; 5] = [
        Self::Requests,
        Self::PatientRequests,
        Self::Leader,
        Self::Contenders,
        Self::Worker,
    ];

    /// Returns the libraries that can run it. Queues and the lock of redis-rs need a single node.
    pub(super) const fn libraries(self, nodes: usize) -> &'static [Kind] {
        match (self, nodes) {
            (Self::Worker, 1) => &[Kind::Redlock, Kind::Baseline],
            (Self::Worker, _) => &[],
            (_, 1) => &[Kind::Redlock, Kind::Rslock, Kind::Baseline],
            (_, _) => &[Kind::Redlock, Kind::Rslock],
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::PatientRequests => "within-5s",
            Self::Leader => "leader",
            Self::Contenders => "contenders",
            Self::Worker => "worker",
        }
    }
}

/// One program with one library, which runs once in each history.
pub(super) struct Row {
    program: Program,
    kind: Kind,
    servers: Rc<[Server]>,
    networks: Vec<Rc<Network>>,
    tally: RefCell<Tally>,
}

impl Row {
    pub(super) fn new(
        program: Program,
        kind: Kind,
        servers: Rc<[Server]>,
        networks: Vec<Rc<Network>>,
    ) -> Self {
        Self {
            program,
            kind,
            servers,
            networks,
            tally: RefCell::default(),
        }
    }

    /// Runs the program in the history with this index.
    pub(super) async fn run(
        self: Rc<Self>,
        index: usize,
        schedule: Schedule,
    ) -> Result<(), Failure> {
        let schedule = schedule.with_phase(index as f64 / self.networks.len() as f64);
        let network = &self.networks[index];
        let key = format!("{}:{index}", self.key_prefix());

        sleep_until(schedule.connect_at()).await;
        match self.program {
            Program::Requests | Program::PatientRequests => {
                self.requests(network, &key, schedule).await
            }
            Program::Leader => self.leader(network, &key, schedule).await,
            Program::Contenders => self.contenders(index, &key, schedule).await,
            Program::Worker => self.worker(network, &key, schedule).await,
        }
    }

    /// Counts the requests whose key is still on a node. The keys of other programs expire too soon.
    pub(super) fn count_keys_left(&self) {
        if !matches!(self.program, Program::Requests | Program::PatientRequests) {
            return;
        }

        let pattern = format!("{}:*", self.key_prefix());
        let mut keys = BTreeSet::new();
        for server in self.servers.iter() {
            keys.extend(server.keys_matching(&pattern));
        }
        self.tally.borrow_mut().add_left(keys.len());
    }

    pub(super) fn print(&self) {
        let library = match self.kind {
            Kind::Baseline => "redis-rs",
            Kind::Redlock | Kind::Rslock => self.kind.name(),
        };
        println!(
            "{:<12}{library:<10}{}",
            self.program.name(),
            self.tally.borrow()
        );
    }

    async fn requests(
        &self,
        network: &Network,
        key: &str,
        schedule: Schedule,
    ) -> Result<(), Failure> {
        let client = Client::connect(self.kind, &network.urls()).await?;
        let patience = (self.program == Program::PatientRequests).then_some(PATIENCE);

        let request = async |number| {
            let key = format!("{key}:{number}");
            let call = client.run(&key, REQUEST_TTL, patience, work());
            self.measure(network, schedule, call).await;
        };
        schedule
            .calls(REQUEST_INTERVAL)
            .for_each_concurrent(None, request)
            .await;

        // The client stays, because it may still delete keys in the background.
        sleep_until(schedule.end()).await;
        Ok(())
    }

    async fn leader(
        &self,
        network: &Network,
        key: &str,
        schedule: Schedule,
    ) -> Result<(), Failure> {
        let client = Client::connect(self.kind, &network.urls()).await?;

        // A lease that the last fault has cost expires within one TTL.
        let lead = sleep_until(schedule.span().end + TTL);
        let outcome = client.run(key, TTL, Some(PATIENCE), lead).await;

        self.tally
            .borrow_mut()
            .add_call(outcome, network.last_fault());
        Ok(())
    }

    async fn contenders(&self, index: usize, key: &str, schedule: Schedule) -> Result<(), Failure> {
        let holders = Holders::default();

        let contend = async |network: &Rc<Network>| {
            let client = Client::connect(self.kind, &network.urls()).await?;
            let turn = async |_| {
                let call = client.run(key, TTL, Some(PATIENCE), holders.during(work()));
                self.measure(network, schedule, call).await;
            };
            schedule
                .calls(TURN_INTERVAL)
                .for_each_concurrent(None, turn)
                .await;

            // The client stays, because it may still delete a key for which the others wait.
            Ok::<_, Failure>(client)
        };
        let networks = self.networks.iter().cycle().skip(index).take(CONTENDERS);
        try_join_all(networks.map(contend)).await?;

        self.tally.borrow_mut().add_overlaps(holders.overlaps());
        Ok(())
    }

    /// Counts each item as a call, which lasts from its add until its work has first ended.
    async fn worker(
        &self,
        network: &Network,
        name: &str,
        schedule: Schedule,
    ) -> Result<(), Failure> {
        let direct = self.servers[0].url();
        let producer = Queue::connect(self.kind, &direct, name, Some(PRODUCER_TIMEOUT)).await?;
        let worker = Queue::connect(self.kind, &network.urls()[0], name, None).await?;

        let add = async |number: u32| {
            let id = number.to_string();
            let added = Instant::now();
            producer.add(&id).await?;
            Ok::<_, Failure>((id, added))
        };
        let produce = schedule
            .calls(ITEM_INTERVAL)
            .then(add)
            .try_collect::<Vec<_>>();
        let (items, ends) = tokio::join!(produce, self.process_until(&worker, schedule.end()));
        let left = producer.count_left().await?;

        let mut tally = self.tally.borrow_mut();
        tally.add_left(left);
        for (id, added) in items? {
            let Some([first, repetitions @ ..]) = ends.get(&id).map(Vec::as_slice) else {
                tally.add_call(Outcome::Failed, network.last_fault());
                continue;
            };
            tally.add_call(Outcome::Done, network.last_fault());
            tally.add_time(*first - added);
            tally.add_repeated(repetitions.len());
        }
        Ok(())
    }

    /// Processes items, and returns for each id the times at which its work has ended.
    async fn process_until(&self, queue: &Queue, end: Instant) -> BTreeMap<String, Vec<Instant>> {
        let mut ends = BTreeMap::<_, Vec<_>>::new();
        while Instant::now() < end {
            let process = queue.process(async |id| {
                work().await;
                ends.entry(id.to_owned()).or_default().push(Instant::now());
            });
            match timeout_at(end, process).await {
                Ok(None) => sleep(POLL_INTERVAL).await,
                Ok(Some(Outcome::Lost)) => self.tally.borrow_mut().add_loss(),
                Ok(Some(_)) | Err(_) => {}
            }
        }
        ends
    }

    /// Counts a call with its time. If it has not returned when the schedule ends, it has failed.
    async fn measure(
        &self,
        network: &Network,
        schedule: Schedule,
        call: impl Future<Output = Outcome>,
    ) {
        let started = Instant::now();
        let outcome = timeout_at(schedule.end(), call)
            .await
            .unwrap_or(Outcome::Failed);

        let mut tally = self.tally.borrow_mut();
        tally.add_call(outcome, network.last_fault());
        tally.add_time(started.elapsed());
    }

    fn key_prefix(&self) -> String {
        format!("{}:{}", self.program.name(), self.kind.name())
    }
}

/// Takes as long as the work of a request, a contender or an item.
async fn work() {
    sleep(Duration::from_millis(50)).await;
}

// One thread runs all clients and relays, and twice as many calls can saturate it.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
const TURN_INTERVAL: Duration = Duration::from_secs(6);
const ITEM_INTERVAL: Duration = Duration::from_secs(2);
const CONTENDERS: usize = 3;

/// Outlasts the run, so that each key that is left can be counted at its end.
const REQUEST_TTL: Duration = Duration::from_secs(300);

/// The producer is not measured, so it must not fail on a busy machine.
const PRODUCER_TIMEOUT: Duration = Duration::from_secs(3);
