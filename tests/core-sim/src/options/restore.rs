//! Draws the options of the modes in which holders restore their keys.

use std::time::Duration;

use redlock_core::{Config, Renewal};

use crate::choices::Choices;
use crate::clock::MS;
use crate::options::network::NetworkOptions;
use crate::options::{FaultKind, Options, RESOURCES};

/// The guard lasts 2 s, and only a lease that outlasts it needs a restore.
pub(super) const TTL_MS: u64 = 10_000;

impl Options {
    /// Makes restarts the only fault, and gives clients the default settings, with or without renewal.
    pub(super) fn draw_restores(&mut self, choices: &mut Choices) {
        self.faults = vec![FaultKind::Restart];
        self.fault_interval = (100 * MS, choices.pick(&[self.ttl, self.ttl / 4]));
        self.network = NetworkOptions {
            delay: (MS / 10, choices.pick(&[MS, 20 * MS])),
            in_order: true,
            ..NetworkOptions::default()
        };
        self.behaviour.timer_delay = 0;

        // Only a short lease can begin and end while another holder is cut off.
        if choices.chance(500) {
            self.behaviour.think_time = (self.ttl / 100, self.ttl / 4);
        }

        self.fenced = [choices.chance(500); RESOURCES];
        self.wall_clock_error = Some(0);

        for client in &mut self.clients {
            let mut config = Config::builder()
                .ttl(Duration::from_millis(TTL_MS))
                .drift_factor(f64::from(self.drift_ppm) / 1e6);
            if choices.chance(300) {
                config = config.auto_renew(Renewal::Off);
            }
            client.config = config.build().unwrap_or_default();
        }
    }
}
