//! Measures cycles over TLS, with a replica that confirms them, behind sentinels, and on connections that were idle.

use std::sync::Arc;
use std::time::Duration;

use redis::Client;
use redlock_tests::harness::{Relay, SentinelDeployment, Server};
use redlock_tokio::{Config, Manager};

use super::figures::{self, Figures};
use super::workload::{Outage, Workload};
use crate::failure::Failure;
use crate::measure::cpu_time::cpu_time;
use crate::measure::runtime::in_one_thread;
use crate::measure::servers::tls_server;
use crate::options::{Group, Options};
use crate::subject::{Baseline, Call, Kind, Stragglers, Subject};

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
    let mut head = Some(figures::HEAD);
    let mut wants = |name| {
        let wanted = options.wants(Group::Connections, name, false);
        if let Some(head) = head.take_if(|_| wanted) {
            println!("\nin brackets the ratio to the floor, which waits for no replica\n{head}");
        }
        wanted
    };
    let workload =
        |name, tasks| Workload::new(name, 1, tasks, (10_000 / tasks).min(2_000), Outage::None);
    for (name, tasks) in [("TLS, alone", 1), ("TLS, 64 tasks", 64)] {
        if wants(name) {
            let (server, certificates) = tls_server();
            let client = Client::build_with_tls(server.url(), certificates)?;
            compare(&workload(name, tasks), &client, 0, options.rounds())?;
        }
    }
    for (name, tasks, replicas) in [
        ("replicas(0), alone", 1, 0),
        ("replicas(1), alone", 1, 1),
        ("replicas(0), 64 tasks", 64, 0),
        ("replicas(1), 64 tasks", 64, 1),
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
            compare(
                &workload(name, tasks),
                &Client::open(primary.url())?,
                replicas,
                options.rounds(),
            )?;
        }
    }
    // A round is longer than the others, so that it has many queries to the sentinels.
    for (name, tasks, cycles, third) in [
        ("Sentinel, alone", 1, 5_000, Third::Near),
        ("Sentinel, 64 tasks", 64, 500, Third::Near),
        ("Sentinel, one dead, alone", 1, 5_000, Third::Dead),
        ("Sentinel, one dead, 64 tasks", 64, 500, Third::Dead),
        ("Sentinel, one far, alone", 1, 5_000, Third::Far),
        ("Sentinel, one far, 64 tasks", 64, 500, Third::Far),
    ] {
        if wants(name) {
            let deployment = SentinelDeployment::builder().start();
            let workload = Workload::new(name, 1, tasks, cycles, Outage::None);
            let primary = Client::open(deployment.servers()[0].url())?;
            let (url, _relays) = match third {
                Third::Near | Third::Dead => (deployment.url(), Vec::new()),
                Third::Far => deployment.with_one_sentinel_away(Duration::from_millis(100)),
            };
            if matches!(third, Third::Dead) {
                deployment.sentinel().kill();
            }
            compare_with(&workload, options.rounds(), async |kind| match kind {
                Kind::Baseline => connect(kind, &primary, 0).await,
                _ => Ok(Subject::Redlock(Manager::single(
                    url.as_str(),
                    Config::default(),
                )?)),
            })?;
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
            figures::print(name, &in_one_thread(after_silence(&client))?);
        }
    }
    Ok(())
}

async fn connect(kind: Kind, client: &Client, replicas: u32) -> Result<Subject, Failure> {
    Ok(if kind == Kind::Baseline {
        Subject::Baseline(Arc::new(
            Baseline::connect(&[client.get_connection_info().clone()]).await?,
        ))
    } else {
        Subject::Redlock(Manager::single(
            client.clone(),
            Config::builder().replicas(replicas).build()?,
        )?)
    })
}

fn compare(
    workload: &Workload,
    client: &Client,
    replicas: u32,
    rounds: usize,
) -> Result<(), Failure> {
    compare_with(workload, rounds, async |kind| {
        connect(kind, client, replicas).await
    })
}

fn compare_with(
    workload: &Workload,
    rounds: usize,
    connect: impl AsyncFn(Kind) -> Result<Subject, Failure>,
) -> Result<(), Failure> {
    let mut measured = KINDS.map(|_| Vec::new());
    for round in 1..=rounds {
        for (kind, measured) in KINDS.into_iter().zip(&mut measured) {
            measured.extend(workload.threads.runtime()?.block_on(async {
                let subject = connect(kind).await?;
                workload.warm_up(&subject).await?;
                workload.run(&subject, round).await
            })?);
        }
    }
    figures::print(workload.name, &measured);
    Ok(())
}

/// Uses many connections in turn, each once in 1.5 s.
async fn after_silence(client: &Client) -> Result<[Vec<Figures>; 2], Failure> {
    const PAIRS: u32 = 30;
    let (mut subjects, mut measured) = (Vec::new(), KINDS.map(|_| Vec::new()));
    for kind in (0..PAIRS).flat_map(|_| KINDS) {
        subjects.push(connect(kind, client, 0).await?);
    }
    for round in 0..6 {
        let mut cycles = KINDS.map(|_| (Vec::new(), Duration::ZERO));
        for subject in &subjects {
            tokio::time::sleep(Duration::from_millis(1_500) / (2 * PAIRS)).await;
            let ((times, cpu), before) = (&mut cycles[subject.kind() as usize], cpu_time()?);
            times.push(
                subject
                    .cycle(Call::Acquire, "bench:silence", &mut Stragglers::default())
                    .await?,
            );
            *cpu += cpu_time()?.saturating_sub(before);
        }
        // The first round connects.
        for ((times, cpu), measured) in cycles.into_iter().zip(&mut measured).filter(|_| round > 0)
        {
            let elapsed = times.iter().flatten().sum();
            measured.extend(Figures::new(times, elapsed, cpu));
        }
    }
    Ok(measured)
}
