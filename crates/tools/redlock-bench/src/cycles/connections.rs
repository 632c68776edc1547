//! Measures cycles over TLS, with a replica that confirms them, on a cache, behind sentinels, and on
//! connections that were idle.

use std::sync::Arc;
use std::time::Duration;

use redis::Client;
use redlock_tests::harness::{Relay, SentinelDeployment, Server};
use redlock_tokio::{Config, Manager};
use rslock::LockManager;

use super::on_new_connections;
use super::workload::Workload;
use crate::failure::Failure;
use crate::measure::comparison::{self, Comparison, with_control};
use crate::measure::cpu_time::cpu_time;
use crate::measure::figures::Figures;
use crate::measure::runtime::in_one_thread;
use crate::measure::servers::tls_server;
use crate::measure::size::Size;
use crate::options::{Group, Options};
use crate::subject::{Baseline, Call, Kind, Stragglers, Subject};

/// The subjects of all rows but those with TLS, which have `rslock` too.
const KINDS: [Kind; 2] = [Kind::Baseline, Kind::Redlock];

/// The state of one of three sentinels.
#[derive(Clone, Copy)]
enum Third {
    Near,
    Dead,
    /// A round trip takes 100 ms.
    Far,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let mut head = Some(comparison::head());
    let mut wants = |name| {
        let wanted = options.wants(Group::Connections, name);
        if let Some(head) = head.take_if(|_| wanted) {
            println!("\nthe floor waits for no replica, unless a row says so\n{head}");
        }
        wanted
    };
    for (name, tasks, size) in [
        ("TLS, alone", 1, Size::new(16, 15, 100)),
        ("TLS, 64 tasks", 64, Size::new(2, 5, 50)),
    ] {
        if wants(name) {
            let (server, certificates) = tls_server();
            let client = Client::build_with_tls(server.url(), certificates)?;
            let workload = Workload::new(name, 1, tasks, size);
            let connect = async |kind| connect(kind, &client).await;
            on_new_connections(&workload, &Kind::ALL, options.rounds(), connect)?.print(name);
        }
    }
    let many = Size::new(2, 5, 50);
    for (name, tasks, size, floor_waits) in [
        ("a replica, alone", 1, Size::ALONE_SLOWER, false),
        ("a replica, floor waits, alone", 1, Size::ALONE_SLOWER, true),
        ("a replica, 64 tasks", 64, many, false),
    ] {
        if wants(name) {
            let (primary, replica) = (Server::start(), Server::start());
            replica.follow(&primary);
            // A new replica gets writes only after its first report, up to a second later.
            redis::pipe()
                .set("ready", 1)
                .cmd("WAIT")
                .arg(1)
                .arg(10_000)
                .exec(&mut primary.connection())?;

            let client = Client::open(primary.url())?;
            let workload = Workload::new(name, 1, tasks, size);
            let connect = async |kind| match kind {
                Kind::Baseline if floor_waits => {
                    let baseline = Baseline::connect(&[primary.url()]).await?;
                    Ok(Subject::Baseline(Arc::new(baseline.with_wait())))
                }
                _ => connect(kind, &client).await,
            };
            on_new_connections(&workload, &KINDS, options.rounds(), connect)?.print(name);
        }
    }
    // In these rows, the floor is redlock on a server without a memory limit.
    for (name, tasks, size) in [
        ("cache against no limit, alone", 1, Size::ALONE_SLOWER),
        ("cache against no limit, 64 tasks", 64, Size::new(6, 5, 50)),
    ] {
        if wants(name) {
            let (unlimited, cache) = (Server::start(), Server::start());
            cache.config_set("maxmemory", "1gb");
            cache.config_set("maxmemory-policy", "volatile-lru");

            let workload = Workload::new(name, 1, tasks, size);
            let connect = async |kind| {
                let server = if kind == Kind::Baseline {
                    &unlimited
                } else {
                    &cache
                };
                Subject::new(Kind::Redlock, &[server.url()]).await
            };
            on_new_connections(&workload, &KINDS, options.rounds(), connect)?.print(name);
        }
    }
    // A round takes about 100 ms or more, so that it has several queries to the sentinels. With a
    // far sentinel the warm-up is as long, because connecting to that one takes a while.
    let (alone, many) = (Size::new(4, 50, 500), Size::new(3, 5, 50));
    let (far_alone, far_many) = (Size::new(2, 500, 500), Size::new(2, 50, 50));
    for (name, tasks, size, third) in [
        ("Sentinel, alone", 1, alone, Third::Near),
        ("Sentinel, 64 tasks", 64, many, Third::Near),
        ("Sentinel, one dead, alone", 1, alone, Third::Dead),
        ("Sentinel, one dead, 64 tasks", 64, many, Third::Dead),
        ("Sentinel, one far, alone", 1, far_alone, Third::Far),
        ("Sentinel, one far, 64 tasks", 64, far_many, Third::Far),
    ] {
        if wants(name) {
            let deployment = SentinelDeployment::builder().start();
            let workload = Workload::new(name, 1, tasks, size);
            let primary = Client::open(deployment.servers()[0].url())?;
            let (url, _relays) = match third {
                Third::Near | Third::Dead => (deployment.url(), Vec::new()),
                Third::Far => deployment.with_one_sentinel_away(Duration::from_millis(100)),
            };
            if matches!(third, Third::Dead) {
                deployment.sentinel().kill();
            }
            let connect = async |kind| match kind {
                Kind::Baseline => connect(kind, &primary).await,
                _ => Ok(Subject::Redlock(Manager::single(
                    url.as_str(),
                    Config::default(),
                )?)),
            };
            on_new_connections(&workload, &KINDS, options.rounds(), connect)?.print(name);
        }
    }
    for (name, millis) in [("silence, loopback", 0), ("silence, 1 ms away", 1)] {
        if wants(name) {
            let server = Server::start();
            let relay = Relay::start(server.address());
            relay.delay_replies(Duration::from_millis(millis));
            let client = Client::open(if millis > 0 {
                relay.url()
            } else {
                server.url()
            })?;
            in_one_thread(after_silence(&client))?.print(name);
        }
    }
    Ok(())
}

async fn connect(kind: Kind, client: &Client) -> Result<Subject, Failure> {
    Ok(match kind {
        Kind::Baseline => {
            let baseline = Baseline::connect(&[client.get_connection_info().clone()]).await?;
            Subject::Baseline(Arc::new(baseline))
        }
        Kind::Redlock => Subject::Redlock(Manager::single(client.clone(), Config::default())?),
        Kind::Rslock => Subject::Rslock(LockManager::from_clients(vec![client.clone()])),
    })
}

/// Uses many connections in turn, each once in 1.5 s.
async fn after_silence(client: &Client) -> Result<Comparison, Failure> {
    const CONNECTIONS: usize = 30;
    // The fewest that give an interval.
    const ROUNDS: usize = 6;

    let kinds = with_control(&KINDS);
    let mut subjects = Vec::new();
    for _ in 0..CONNECTIONS {
        for (index, (_, kind)) in kinds.iter().enumerate() {
            subjects.push((index, connect(*kind, client).await?));
        }
    }
    let pause = Duration::from_millis(1_500) / u32::try_from(subjects.len())?;

    let mut comparison = Comparison::new(&kinds);
    for round in 0..=ROUNDS {
        let mut cycles = vec![(Vec::new(), Duration::ZERO); kinds.len()];
        for (index, subject) in &subjects {
            tokio::time::sleep(pause).await;
            let ((times, cpu), before) = (&mut cycles[*index], cpu_time()?);
            times.push(
                subject
                    .cycle(Call::Acquire, "bench:silence", &mut Stragglers::default())
                    .await?,
            );
            *cpu += cpu_time()?.saturating_sub(before);
        }

        // The first round connects.
        if round == 0 {
            continue;
        }
        for (index, (times, cpu)) in cycles.into_iter().enumerate() {
            let elapsed = times.iter().flatten().sum();
            comparison.record(index, Figures::new(times, elapsed, cpu));
        }
    }
    Ok(comparison)
}
