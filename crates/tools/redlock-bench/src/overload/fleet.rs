//! Measures many managers with few calls each. Each holds a renewed lease, and an event interrupts their ordinary load.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;

use super::deployment::Deployment;
use super::pod::Work;
use super::servers::Traffic;
use super::service::Service;
use super::{PATIENCE, Start};
use crate::failure::Failure;
use crate::plots::fleet::draw;
use crate::plots::svg;
use crate::subject::Kind;

#[derive(Clone, Copy)]
pub(super) struct Fleet {
    start: Start,
    managers: usize,
    work: Work,
    /// The ordinary requests a second: about 0.4 of the capacity.
    rate: f64,
    event: Event,
    /// How long the event lasts.
    seconds: usize,
}

#[derive(Clone, Copy)]
enum Event {
    Stall,
    /// This many requests a second are offered.
    Peak(f64),
    /// All managers start at once, during a stall.
    ColdStart,
}

/// No name is a part of another, so `--only` can select each.
pub(super) const ALL: &[(&str, Fleet)] = &[
    ("stall, 10 managers", STALL.of(10)),
    ("stall, 100 managers", STALL),
    ("stall, 1000 managers", STALL.of(1_000)),
    (
        "stall, wider link, 1000 managers",
        STALL.of(1_000).on(Deployment::wider, 800.0),
    ),
    (
        "stall, CPU quota",
        Fleet {
            seconds: 5,
            ..STALL.of(300).on(|| Deployment::cpu_quota(2), ORDINARY_RATE)
        },
    ),
    ("short peak", Fleet::peak(1_400.0, 5).of(50)),
    ("long peak", Fleet::peak(3_000.0, 20)),
    (
        "peak of reads",
        Fleet::peak(8_000.0, 35).of(4).with(Work::Holder, 1_000.0),
    ),
    (
        "peak of waiters",
        Fleet::peak(1_400.0, 5).of(20).with(Work::RunShared, 200.0),
    ),
    ("a minute at 2 times", Fleet::peak(1_400.0, 60)),
    ("a minute at 10 times", Fleet::peak(7_000.0, 60)),
    ("stall, reads", STALL.with(Work::Holder, 2_000.0)),
    ("stall, probes", STALL.with(Work::Probe, 180.0)),
    (
        "stall, waiters",
        STALL.with(Work::RunWithin(PATIENCE), ORDINARY_RATE),
    ),
    ("stall, standbys", STALL.with(Work::RunBesideStandby, 200.0)),
    ("stall, queue workers", STALL.with(Work::AddAndClaim, 50.0)),
    (
        "stall, cold start",
        Fleet {
            event: Event::ColdStart,
            ..STALL.of(300)
        },
    ),
    (
        "stall, TLS with a password",
        STALL.on(Deployment::tls, 230.0),
    ),
    (
        "stall, Sentinel",
        STALL.on(|| Deployment::sentinel(0), ORDINARY_RATE),
    ),
    ("stall, Cluster", STALL.on(Deployment::cluster, 400.0)),
    (
        "stall, Redlock mode",
        STALL.on(Deployment::redlock, ORDINARY_RATE),
    ),
    ("stall, etcd", STALL.on(|| Deployment::etcd(1), 100.0)),
    (
        "stall, redlock run",
        Fleet {
            start: Deployment::for_processes,
            ..STALL.with(Work::Process, 10.0)
        },
    ),
];

impl Fleet {
    pub(super) async fn measure(self) -> Result<String, Failure> {
        let deployment = (self.start)()?;
        let service = Service::start(&deployment, self.work, self.managers).await?;

        let is_cold = matches!(self.event, Event::ColdStart);
        let mut held = Vec::new();
        let mut warm_up = Vec::new();
        if !is_cold {
            held = service.hold(self.managers, self.start_interval()).await?;
            // The first call of a worker sends the texts of the scripts. All at once would be a peak.
            if matches!(self.work, Work::AddAndClaim) {
                offer(&service, 5.0, self.managers / 5).await?;
            }
            warm_up = offer(&service, self.rate, WARM_UP).await?;
        }

        // The row outlasts a lease whose renewals fail from the beginning of the event.
        let tail = 31_usize.saturating_sub(self.seconds).max(15);
        let before = Traffic::read(deployment.servers())?;
        let hold_rest = async {
            let missing = self.managers - held.len();
            // A fleet that does not start is a result, and no failure of the bench.
            Ok(service
                .hold(missing, Duration::ZERO)
                .await
                .unwrap_or_default())
        };
        let (series, rest) = try_join(self.play(&deployment, &service, tail), hold_rest).await?;
        let kept = held.iter().chain(&rest).filter(|is_held| is_held()).count();

        let mut figures = format!("{kept} of {} leases held; ", self.managers);
        figures += &self.describe_rates(&series);
        figures += &self.describe_traffic(&deployment, &before)?;

        let steps: Vec<_> = series.chunks(3).map(mean).collect();
        write!(
            figures,
            "\n    served a second: {warm_up:.0?} before, then in steps of 3 s {steps:.0?}"
        )?;
        Ok(figures)
    }

    /// Plays the event, and `tail` seconds of ordinary load. Returns what was served in each second.
    async fn play(
        self,
        deployment: &Deployment,
        service: &Arc<Service>,
        tail: usize,
    ) -> Result<Vec<f64>, Failure> {
        let (rate, is_stalled) = match self.event {
            Event::Peak(rate) => (rate, false),
            Event::Stall | Event::ColdStart => (self.rate, true),
        };

        deployment.servers().set_stalled(is_stalled);
        let mut series = offer(service, rate, self.seconds).await?;
        deployment.servers().set_stalled(false);

        series.extend(offer(service, self.rate, tail).await?);
        Ok(series)
    }

    /// Says from when on any 3 s serve 80 % of the ordinary rate, and what a peak has served.
    fn describe_rates(self, series: &[f64]) -> String {
        let (during, after) = series.split_at(self.seconds);
        let last_short = after
            .windows(3)
            .rposition(|span| mean(span) < 0.8 * self.rate);

        let recovery = match last_short {
            None => "back at once".to_owned(),
            Some(second) if second + 3 == after.len() => format!("not back in {} s", after.len()),
            Some(second) => format!("back after {} s", second + 1),
        };
        match self.event {
            Event::Peak(_) => format!(
                "{:.0}/s in the peak; {}/s {recovery}",
                mean(during),
                self.rate
            ),
            Event::Stall | Event::ColdStart => format!("{}/s {recovery}", self.rate),
        }
    }

    /// Says what the servers have got since `before`, as far as their statistics tell.
    fn describe_traffic(
        self,
        deployment: &Deployment,
        before: &Traffic,
    ) -> Result<String, Failure> {
        let after = Traffic::read(deployment.servers())?;
        let pairs = self.managers * deployment.servers().primaries().len();
        let mut text = String::new();
        if pairs == 0 || matches!(self.work, Work::Process) {
            return Ok(text);
        }

        let connections = (after.connections - before.connections) / pairs as f64;
        write!(text, "; {connections:.1} new connections from a manager")?;

        if matches!(self.work, Work::Run) {
            let acquires = (after.acquires - before.acquires).max(1.0);
            let deletes = (after.deletes - before.deletes) / acquires;
            write!(text, "; {deletes:.1} deletes for an acquire")?;
        }
        Ok(text)
    }

    /// Returns the time between the starts of two managers, so that starting is no overload.
    fn start_interval(self) -> Duration {
        let spread = Duration::from_secs(10) / self.managers as u32;
        spread.min(Duration::from_millis(70))
    }

    const fn peak(rate: f64, seconds: usize) -> Self {
        Self {
            event: Event::Peak(rate),
            seconds,
            ..STALL
        }
    }

    const fn of(self, managers: usize) -> Self {
        Self { managers, ..self }
    }

    const fn on(self, start: Start, rate: f64) -> Self {
        Self {
            start,
            rate,
            ..self
        }
    }

    const fn with(self, work: Work, rate: f64) -> Self {
        Self { work, rate, ..self }
    }
}

/// Draws what 100 clients of each library serve around a stall.
pub(super) async fn plot() -> Result<String, Failure> {
    let mut lines = Vec::new();
    let mut shares = Vec::new();

    for kind in Kind::ALL {
        let deployment = (STALL.start)()?;
        let service = Service::start(&deployment, Work::of(kind), STALL.managers).await?;
        let leaders = if kind == Kind::Redlock {
            STALL.managers
        } else {
            0
        };
        let _held = service.hold(leaders, STALL.start_interval()).await?;

        // Each client connects with its first request.
        service.offer(STALL.managers as f64 / 2.0, 2).await?;

        let mut series = offer(&service, STALL.rate, WARM_UP).await?;
        series.extend(STALL.play(&deployment, &service, 14).await?);
        shares.push(format!("{} {:.2}", kind.name(), mean(&series) / STALL.rate));
        lines.push((kind, series));
    }

    svg::save(
        "fleet.svg",
        &draw(&lines, WARM_UP..WARM_UP + STALL.seconds)?,
    )?;
    Ok(format!("share of all requests: {}", shares.join(", ")))
}

/// Returns what was served in each of these seconds.
async fn offer(service: &Arc<Service>, rate: f64, seconds: usize) -> Result<Vec<f64>, Failure> {
    let mut series = Vec::new();
    for _ in 0..seconds {
        series.push(service.offer(rate, 1).await?.rate);
    }
    Ok(series)
}

fn mean(series: &[f64]) -> f64 {
    series.iter().sum::<f64>() / series.len() as f64
}

const STALL: Fleet = Fleet {
    start: Deployment::single,
    managers: 100,
    work: Work::Run,
    rate: ORDINARY_RATE,
    event: Event::Stall,
    seconds: 3,
};

/// Requests a second: under half of what the narrow link takes.
const ORDINARY_RATE: f64 = 300.0;

/// The seconds of ordinary load before an event.
const WARM_UP: usize = 3;
