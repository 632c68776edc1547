//! Measures how the cost of a lease grows with the number of clients that wait for it.

use std::time::Duration;

use redlock_tests::harness::Server;
use tokio::time::sleep;

use super::relay::Zones;
use super::{HOLD, allow_connections, connect, resource};
use crate::Head;
use crate::failure::Failure;
use crate::measure::command_count;
use crate::measure::monotonic::now;
use crate::measure::runtime::Threads;
use crate::measure::servers::servers;
use crate::options::{Group, Options};
use crate::plots::waiting::Point;
use crate::plots::{self, svg};
use crate::subject::Kind;
use crate::workers::hold_record::Summary;
use crate::workers::running::Running;

/// Runs the chosen rows, and writes the plot if all of its rows were among them.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let mut head = Head::new(HEAD.to_owned());
    let mut points = Vec::new();
    for row in Row::all()
        .into_iter()
        .filter(|row| options.wants(Group::Waiting, &row.name(), false))
    {
        head.print();
        let measured = row.run()?;
        if (row.setting, row.nodes) == (Setting::Near, 5) {
            points.extend(measured);
        }
    }
    if points.len() == CLIENTS.len() * Kind::ALL.len() {
        svg::save("waiting.svg", &plots::waiting::draw(&points)?)?;
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    Near,
    /// All nodes but one are 1 to 2 ms away, each way.
    Zones,
    /// The servers refuse `CLIENT TRACKING`.
    NoTracking,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    setting: Setting,
    nodes: usize,
    clients: usize,
}

impl Row {
    fn all() -> Vec<Self> {
        let mut rows = Vec::new();
        for setting in [Setting::Near, Setting::Zones] {
            for nodes in [1, 3, 5] {
                rows.extend(CLIENTS.map(|clients| Self {
                    setting,
                    nodes,
                    clients,
                }));
            }
        }
        let polling = [(1, 64), (3, 8), (3, 256), (5, 64)];
        rows.extend(polling.map(|(nodes, clients)| Self {
            setting: Setting::NoTracking,
            nodes,
            clients,
        }));
        rows
    }

    fn name(self) -> String {
        let setting = match self.setting {
            Setting::Near => "near",
            Setting::Zones => "zones",
            Setting::NoTracking => "no tracking",
        };
        let plural = if self.nodes == 1 { "" } else { "s" };
        format!(
            "{setting}, {} node{plural}, {} clients",
            self.nodes, self.clients
        )
    }

    /// Measures each subject, and prints one line.
    fn run(self) -> Result<Vec<Point>, Failure> {
        allow_connections(self.clients, self.nodes)?;
        let servers = servers(self.nodes)?;
        let zones = Zones::start(&servers, u64::from(self.setting == Setting::Zones))?;
        let has_tracking = self.setting != Setting::NoTracking;
        for server in servers.iter().filter(|_| !has_tracking) {
            redis::cmd("ACL")
                .arg(&["SETUSER", "default", "-client"])
                .exec(&mut server.connection())?;
        }
        // The connections of a subject end with its runtime.
        let measure = |kind| {
            Threads::All
                .runtime()?
                .block_on(self.measure(kind, &servers, &zones))
        };
        let (ours, in_order) = measure(Kind::Redlock)?;
        let keys = keys_left(&servers);
        let line = if has_tracking {
            Some(measure(Kind::Baseline)?.0)
        } else {
            None
        };
        let (rslock, _) = measure(Kind::Rslock)?;
        let cell = |point: Point| format!("{:>4.0} ({:>5.0})", point.rate, point.commands);
        println!(
            "{:<34} | {:>12} | {:>12} | {:>12} | {:>5.2} | {:>6.1} % | {keys:>9}",
            self.name(),
            cell(ours),
            line.map(cell).unwrap_or_default(),
            cell(rslock),
            ours.rate / line.unwrap_or(rslock).rate,
            100.0 * in_order,
        );
        Ok(line.into_iter().chain([rslock, ours]).collect())
    }

    /// Returns the cost once all clients wait, and the share of turns that were in order.
    async fn measure(
        self,
        kind: Kind,
        servers: &[Server],
        zones: &Zones,
    ) -> Result<(Point, f64), Failure> {
        let workers = connect(kind, zones, self.clients).await?;
        let clients = u32::try_from(self.clients)?;
        // Places are renewed, and order shows, only if clients wait for about a whole round.
        let round = if kind == Kind::Redlock {
            3 * HOLD / 2 * clients
        } else {
            Duration::ZERO
        };
        let (start, warm_up, duration) = (now()?, WARM_UP + ARRIVAL * clients, DURATION.max(round));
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
            Point {
                kind,
                clients: self.clients,
                rate,
                commands,
            },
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
const CLIENTS: [usize; 4] = [8, 64, 256, 1024];
/// The time between the first requests of two clients.
const ARRIVAL: Duration = Duration::from_micros(500);
const WARM_UP: Duration = Duration::from_millis(200);
const DURATION: Duration = Duration::from_secs(2);
/// Commands are counted this long before the clients stop.
const MARGIN: Duration = Duration::from_millis(50);
const CLEAN_UP: Duration = Duration::from_secs(1);
