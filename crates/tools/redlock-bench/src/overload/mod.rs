//! Measures a service whose requests arrive at their own rate, also beyond the capacity of its servers.
//!
//! Each row runs in a process of its own, so that it inherits no memory and no backlog.

mod deployment;
mod fleet;
mod pod;
mod servers;
mod service;

use std::env::current_exe;
use std::process::Command;
use std::time::Duration;

use self::deployment::Deployment;
use self::fleet::Fleet;
use self::pod::{MAX_THREADS, Work};
use self::service::{Collapse, Service};
use crate::failure::Failure;
use crate::options::{Group, Options};
use crate::plots::overload::{Served, draw};
use crate::plots::svg;
use crate::subject::Kind;

/// The first argument of a process that measures one row. The second is the name of the row.
pub(crate) const ROLE: &str = "overload-row";

type Start = fn() -> Result<Deployment, Failure>;

enum Row {
    /// This multiple of the capacity is offered for a minute.
    Sustained(Start, Work, f64),
    Burst {
        start: Start,
        work: Work,
        calls: usize,
        managers: usize,
    },
    Plot,
    Fleet(Fleet),
    FleetPlot,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let is_long = true;
    for (name, _) in rows() {
        if options.wants(Group::Overload, &name, is_long) {
            let status = Command::new(current_exe()?).args([ROLE, &name]).status()?;
            if !status.success() {
                return Err(format!("{name}: {status}").into());
            }
        }
    }
    Ok(())
}

pub(crate) fn main(arguments: &[String]) -> Result<(), Failure> {
    let named = rows()
        .into_iter()
        .find(|(name, _)| arguments.contains(name));
    let (name, row) = named.ok_or("no such row")?;

    // With one thread, the servers and their links have the other processor.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(MAX_THREADS)
        .enable_all()
        .build()?;
    let result = runtime.block_on(async {
        match row {
            Row::Sustained(start, work, load) => sustained(start, work, load).await,
            Row::Burst {
                start,
                work,
                calls,
                managers,
            } => burst(start, work, calls, managers).await,
            Row::Plot => plot().await,
            Row::Fleet(fleet) => fleet.measure().await,
            Row::FleetPlot => fleet::plot().await,
        }
    });

    let figures = match result {
        Ok(figures) => figures,
        // A collapse is a result. As a failure of the bench, it would keep the later rows from running.
        Err(failure) if failure.is::<Collapse>() => failure.to_string(),
        Err(failure) => return Err(failure),
    };

    println!("{name}: {figures}");
    runtime.shutdown_background();
    Ok(())
}

fn rows() -> Vec<(String, Row)> {
    let mut rows = vec![("served against offered".to_owned(), Row::Plot)];

    for (name, start, work) in SUSTAINED {
        let name = format!("10 times the capacity, {name}");
        rows.push((name, Row::Sustained(start, work, 10.0)));
    }

    // Ten times the capacity of this server saturates the client, which hides what the disk costs.
    rows.push((
        "2 times the capacity, server's disk".to_owned(),
        Row::Sustained(Deployment::slow_disk, Work::Run, 2.0),
    ));

    let places: [(&str, Start, usize); 4] = [
        ("near", Deployment::unlimited, 1),
        ("100 ms away", Deployment::distant, 1),
        ("narrow link", Deployment::single, 1),
        ("4 managers on a narrow link", Deployment::single, 4),
    ];
    for (call, work, calls, places) in [
        ("run_within", Work::RunWithin(MINUTE), 20_000, &places[..]),
        ("try_acquire", Work::TryAcquire, 1_000, &places[..2]),
    ] {
        for &(place, start, managers) in places {
            let name = format!("burst of {calls} {call}, {place}");
            rows.push((
                name,
                Row::Burst {
                    start,
                    work,
                    calls,
                    managers,
                },
            ));
        }
    }

    for (name, fleet) in fleet::ALL {
        rows.push((format!("fleet, {name}"), Row::Fleet(*fleet)));
    }
    rows.push(("fleet, served over time".to_owned(), Row::FleetPlot));

    rows
}

async fn sustained(start: Start, work: Work, load: f64) -> Result<String, Failure> {
    let deployment = start()?;
    let service = Service::start(&deployment, work, deployment.managers()).await?;
    let held = service.hold(100, Duration::ZERO).await?;
    let capacity = service.capacity().await;

    // The managers forget what they have learned from that.
    service.offer(capacity / 4.0, 10).await?;

    let first = service.offer(load * capacity, 30).await?;
    let second = service.offer(load * capacity, 30).await?;
    Ok(format!(
        "{:.2} of {capacity:.0}/s; {} of 100 leases lost; {} MiB after 30 s, {} after 60 s; down for {:.1?}",
        f64::midpoint(first.rate, second.rate) / capacity,
        held.iter().filter(|is_held| !is_held()).count(),
        first.memory,
        second.memory,
        first.down + second.down,
    ))
}

async fn burst(start: Start, work: Work, calls: usize, managers: usize) -> Result<String, Failure> {
    let measure = async |work| {
        let deployment = start()?;
        let service = Service::start(&deployment, work, managers).await?;
        Ok::<_, Failure>(service.burst(calls).await)
    };

    let (_, bare) = measure(Work::Cycle(Kind::Baseline, MINUTE)).await?;
    let (served, took) = measure(work).await?;
    let ratio = took.div_duration_f64(bare);
    Ok(format!(
        "{served} served in {took:.2?} ({ratio:.2} of bare cycles)"
    ))
}

async fn plot() -> Result<String, Failure> {
    let start = async |kind| {
        let deployment = Deployment::single()?;
        let service = Service::start(&deployment, Work::of(kind), 4).await?;
        Ok::<_, Failure>((service, deployment))
    };
    let capacity = start(Kind::Baseline).await?.0.capacity().await;

    let mut points = Vec::new();
    for kind in Kind::ALL {
        for offered in [0.5, 1.0, 2.0, 4.0, 10.0] {
            let (service, _deployment) = start(kind).await?;
            let served = service.offer(offered * capacity, 15).await?.rate / capacity;
            println!("{}: {served:.2} of {offered}", kind.name());
            points.push(Served {
                kind,
                offered,
                served,
            });
        }
    }

    svg::save("overload.svg", &draw(&points)?)?;
    Ok(format!("multiples of {capacity:.0}/s"))
}

const SUSTAINED: [(&str, Start, Work); 15] = [
    ("one server", Deployment::single, Work::Run),
    ("run_within", Deployment::single, Work::RunWithin(PATIENCE)),
    ("Redlock mode", Deployment::redlock, Work::Run),
    ("all sentinels", || Deployment::sentinel(0), Work::Run),
    ("a dead sentinel", || Deployment::sentinel(1), Work::Run),
    ("Cluster", Deployment::cluster, Work::Run),
    ("replicas(1)", Deployment::replicated, Work::Run),
    ("TLS", Deployment::tls, Work::Run),
    ("threads", Deployment::single, Work::RunInThread),
    ("queue", Deployment::single, Work::Add),
    ("etcd, one member", || Deployment::etcd(1), Work::Run),
    ("etcd, three members", || Deployment::etcd(3), Work::Run),
    ("server's processor", || Deployment::cpu_quota(1), Work::Run),
    ("server's disk", Deployment::slow_disk, Work::Run),
    ("client's processor", Deployment::unlimited, Work::Compute),
];

const PATIENCE: Duration = Duration::from_secs(10);
const MINUTE: Duration = Duration::from_secs(60);
