//! Draws the settings of a client.

use std::time::Duration;

use redlock_core::{Config, DriftFactor, Renewal, Ttl};

use crate::choices::Choices;
use crate::clock::{Clock, MS};

#[derive(Clone, Debug)]
pub(crate) struct ClientOptions {
    pub(crate) clock: Clock,
    /// By how much its wall clock is wrong, in microseconds.
    pub(crate) wall_clock_error: i64,
    pub(crate) config: Config,
    /// Whether it settles different fencing numbers in a second step.
    pub(crate) shares_counter: bool,
    /// The resource of each handle of the client.
    pub(crate) handles: Vec<usize>,
}

impl ClientOptions {
    pub(super) fn draw(
        choices: &mut Choices,
        scale: u64,
        drift_ppm: u32,
        resources: usize,
    ) -> Self {
        let handles = 1 + usize::from(choices.chance(150));
        Self {
            clock: Clock::new(0, 0),
            wall_clock_error: 0,
            config: draw_config(choices, scale, drift_ppm),
            shares_counter: false,
            handles: (0..handles).map(|_| choices.index(resources)).collect(),
        }
    }
}

fn draw_config(choices: &mut Choices, scale: u64, drift_ppm: u32) -> Config {
    let factor = f64::from(drift_ppm) / 1e6;
    let millis = (scale * choices.pick(&[2, 1, 4]) / 2).max(5);
    let span = |nanos| Duration::from_nanos(nanos);
    let mut builder = Config::builder()
        .ttl(Duration::from_millis(millis))
        .drift_factor(factor)
        .attempts(choices.between(1, 4) as u32)
        .retry_delay(span(choices.between(scale * MS / 10, scale * MS / 2)))
        .auto_renew(Renewal::Off)
        .fencing_by_clock(false)
        .repair(choices.chance(300));
    if choices.chance(500) {
        builder = builder.operation_timeout(span(choices.between(MS, (millis * MS).max(MS))));
    }
    let drift = DriftFactor::new(factor).unwrap_or_default();
    let validity = Ttl::from_millis(millis)
        .and_then(|ttl| drift.validity(ttl))
        .unwrap_or_default();
    let validity = u64::try_from(validity.as_nanos()).unwrap_or_default();
    if choices.chance(600) {
        let own = choices.chance(500) && validity > MS;
        let interval = own.then(|| span(choices.between((validity / 10).max(MS), validity - 1)));
        builder = builder.auto_renew(interval.map_or(Renewal::ThirdOfTtl, Renewal::Every));
    }
    if choices.chance(250) {
        builder = builder.renew_attempts(choices.between(1, 3) as u32);
    }
    if choices.chance(250) {
        builder = builder.max_hold(span(choices.between(MS, 4 * millis * MS)));
    }
    builder.build().unwrap_or_default()
}
