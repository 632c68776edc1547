//! Measures how the cost of a lease grows with the number of clients that wait for it.

use std::time::Duration;

use redlock_tests::harness::{Relay, Server};
use tokio::time::sleep;

use super::{HOLD, allow_connections, connect, resource};
use crate::Head;
use crate::failure::Failure;
use crate::measure::command_count;
use crate::measure::monotonic::now;
use crate::measure::runtime::Threads;
use crate::measure::servers::{servers, urls};
use crate::options::{Group, Options};
use crate::subject::Kind;
use crate::workers::hold_record::Summary;
use crate::workers::running::Running;

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let mut head = Head::new(HEAD.to_owned());

    for (nodes, clients, delay) in ROWS {
        let row = Row {
            nodes,
            clients,
            delay,
        };
        if options.wants(Group::Waiting, &row.name()) {
            head.print();
            row.run()?;
        }
    }
    Ok(())
}

#[derive(Clone, Copy, Debug)]
struct Row {
    nodes: usize,
    clients: usize,
    /// If set, all nodes are behind relays, and that of the waiting line replies so much later.
    delay: Option<Duration>,
}

/// The leases a second, and the commands for each.
#[derive(Clone, Copy)]
struct Cost {
    rate: f64,
    commands: f64,
}

impl Row {
    fn name(self) -> String {
        let plural = if self.nodes == 1 { "" } else { "s" };
        let name = format!("{} node{plural}, {} clients", self.nodes, self.clients);

        match self.delay {
            Some(Duration::ZERO) => format!("{name}, none slow"),
            Some(delay) => format!("{name}, one {delay:?} slow"),
            None => name,
        }
    }

    /// Measures each subject, and prints one line.
    fn run(self) -> Result<(), Failure> {
        allow_connections(self.clients, self.nodes)?;
        let servers = servers(self.nodes)?;

        let relays = self.start_relays(&servers);
        let urls = match self.delay {
            Some(_) => relays.iter().map(Relay::url).collect(),
            None => urls(&servers),
        };

        // The connections of a subject end with its runtime.
        let measure = |kind| {
            Threads::All
                .runtime()?
                .block_on(self.measure(kind, &servers, &urls))
        };
        let (ours, in_order) = measure(Kind::Redlock)?;
        let keys = keys_left(&servers);
        let (line, _) = measure(Kind::Baseline)?;
        let (rslock, _) = measure(Kind::Rslock)?;

        let cell = |cost: Cost| format!("{:>4.0} ({:>5.0})", cost.rate, cost.commands);
        println!(
            "{:<34} | {:>12} | {:>12} | {:>12} | {:>5.2} | {:>6.1} % | {keys:>9}",
            self.name(),
            cell(ours),
            cell(line),
            cell(rslock),
            ours.rate / line.rate,
            100.0 * in_order,
        );
        Ok(())
    }

    /// Starts a relay for each server, if the row has a delay.
    fn start_relays(self, servers: &[Server]) -> Vec<Relay> {
        let Some(delay) = self.delay else {
            return Vec::new();
        };
        let relays: Vec<_> = servers
            .iter()
            .map(|it| Relay::start(it.address()))
            .collect();

        if let Some(line_node) = relays.iter().min_by_key(|relay| relay.address()) {
            line_node.delay_replies(delay);
        }
        relays
    }

    /// Returns the cost once all clients wait, and the share of turns that were in order.
    async fn measure(
        self,
        kind: Kind,
        servers: &[Server],
        urls: &[String],
    ) -> Result<(Cost, f64), Failure> {
        let workers = connect(kind, urls, self.clients).await?;
        let clients = u32::try_from(self.clients)?;
        // Places are renewed, and order shows, only if clients wait for about a whole round.
        let round = if kind == Kind::Redlock {
            3 * HOLD / 2 * clients
        } else {
            Duration::ZERO
        };
        let warm_up = match self.delay {
            Some(_) => WARM_UP_WITH_RELAYS,
            None => WARM_UP + ARRIVAL * clients,
        };
        let (start, duration) = (now()?, DURATION.max(round));
        let end = start + warm_up + duration + MARGIN;
        let mut running = Running::default();
        for (number, worker) in (0..).zip(&workers) {
            running.start(worker, HOLD, start + ARRIVAL * number..end);
        }
        sleep(warm_up).await;
        let (before, from) = (command_count::executed(servers)?, now()?);
        sleep((end - MARGIN).saturating_sub(from)).await;
        let (after, until) = (command_count::executed(servers)?, now()?.min(end));
        let summary = Summary::of(running.finish().await?, self.clients, from..until)?;
        // Calls that were dropped clean up in the background.
        while kind == Kind::Redlock && keys_left(servers) > 0 && now()? < end + CLEAN_UP {
            sleep(MARGIN).await;
        }
        let leases = summary.acquisitions as f64;
        let rate = leases / until.saturating_sub(from).as_secs_f64();
        let commands = (after - before) as f64 / leases.max(1.0);
        Ok((
            Cost { rate, commands },
            summary.in_order as f64 / leases.max(1.0),
        ))
    }
}

fn keys_left(servers: &[Server]) -> usize {
    let pattern = format!("*{}*", resource(Kind::Redlock));
    servers
        .iter()
        .map(|server| server.keys_matching(&pattern).len())
        .sum()
}

const HEAD: &str = "\
waiting: leases/s (commands each)  |      redlock |    bare line |       rslock | ratio | in order | keys left";
/// The nodes, the clients and the delay of each row.
const ROWS: [(usize, usize, Option<Duration>); 7] = [
    (1, 8, None),
    (1, 64, None),
    (1, 1024, None),
    (5, 8, None),
    (5, 256, None),
    (5, 8, Some(Duration::ZERO)),
    (5, 8, Some(Duration::from_millis(80))),
];
/// The time between the first requests of two clients.
const ARRIVAL: Duration = Duration::from_micros(500);
const WARM_UP: Duration = Duration::from_millis(200);
/// Clients need this long to connect to a slow node, and to learn its reply time.
const WARM_UP_WITH_RELAYS: Duration = Duration::from_secs(2);
const DURATION: Duration = Duration::from_secs(2);
/// Commands are counted this long before the clients stop.
const MARGIN: Duration = Duration::from_millis(50);
const CLEAN_UP: Duration = Duration::from_secs(1);
