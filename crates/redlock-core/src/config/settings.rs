//! Contains the checked settings.

use core::fmt;
use core::num::NonZeroU32;
use core::time::Duration;

use crate::config::{ConfigError, DriftFactor, Ttl};
use crate::ignored_by_eq::IgnoredByEq;

const DEFAULT_TTL: Ttl = Ttl::from_millis(30_000).unwrap();
const DEFAULT_ATTEMPTS: NonZeroU32 = NonZeroU32::new(3).unwrap();
const DEFAULT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The settings of a lease: its ttl, its renewal, and how long an acquire tries.
///
/// `Config::default()` has a ttl of 30 s, three attempts, and automatic renewal. To change that,
/// begin with [`Config::builder`]. The methods of [`ConfigBuilder`](crate::ConfigBuilder) explain each
/// setting. Its `build` refuses invalid ones, so a `Config` always works.
///
/// ```
/// # use core::time::Duration;
/// # use redlock_core::Config;
/// let config = Config::builder().ttl(Duration::from_secs(10)).attempts(5).build()?;
/// assert_eq!(config.operation_timeout(), Duration::from_millis(500));
///
/// let refused = Config::builder().ttl(Duration::from_millis(2)).build().unwrap_err();
/// assert_eq!(refused.to_string(), "ttl 2ms is too short: it must be at least 4ms");
/// # Ok::<(), redlock_core::ConfigError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Config {
    pub(super) ttl: Ttl,
    pub(super) attempts: NonZeroU32,
    pub(super) drift: DriftFactor,
    pub(super) renew_attempts: Option<NonZeroU32>,
    pub(super) plain: PlainSettings,
    /// This is no setting, so a manager's `Config` equals the one that it was given.
    pub(super) store: IgnoredByEq<Store>,
}

/// The settings that have the same type before and after they are checked.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct PlainSettings {
    pub(super) retry_delay: Duration,
    pub(super) operation_timeout: Option<Duration>,
    pub(super) renewal: Renewal,
    pub(super) max_hold: Option<Duration>,
    pub(super) hold_at_least: Option<Duration>,
    pub(super) repair: bool,
    pub(super) restart_guard: Option<Duration>,
    pub(super) replicas: Option<u32>,
    pub(super) allow_eviction: bool,
    pub(super) wake_on_release: bool,
    pub(super) fencing_by_clock: Option<bool>,
}

impl PlainSettings {
    /// Adds these settings to the `Debug` output of their owner.
    pub(super) fn add_to(&self, fields: &mut fmt::DebugStruct<'_, '_>) {
        let Self {
            retry_delay,
            operation_timeout,
            renewal,
            max_hold,
            hold_at_least,
            repair,
            restart_guard,
            replicas,
            allow_eviction,
            wake_on_release,
            fencing_by_clock,
        } = self;

        fields
            .field("retry_delay", retry_delay)
            .field("operation_timeout", operation_timeout)
            .field("renewal", renewal)
            .field("max_hold", max_hold)
            .field("hold_at_least", hold_at_least)
            .field("repair", repair)
            .field("restart_guard", restart_guard)
            .field("replicas", replicas)
            .field("allow_eviction", allow_eviction)
            .field("wake_on_release", wake_on_release)
            .field("fencing_by_clock", fencing_by_clock);
    }
}

/// Lists all settings side by side.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            ttl,
            attempts,
            drift,
            renew_attempts,
            plain,
            store: _,
        } = self;

        let mut fields = f.debug_struct("Config");
        fields
            .field("ttl", ttl)
            .field("attempts", attempts)
            .field("drift", drift)
            .field("renew_attempts", renew_attempts);
        plain.add_to(&mut fields);
        fields.finish()
    }
}

/// The kind of nodes, which decides the defaults of `operation_timeout` and `fencing_by_clock`.
/// For the driver, and not part of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Store {
    /// Nodes that take the fencing numbers that a client proposes.
    Redis,
    /// An etcd cluster is among the nodes.
    Etcd,
    /// A transport that chooses its fencing numbers by itself is among the nodes.
    WithoutProposals,
}

/// Whether and how often a held lease is renewed automatically. A duration converts into
/// [`Renewal::Every`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Renewal {
    /// The lease ends with its ttl unless it is extended. If its acquire has waited beyond the
    /// operation timeout, one renewal makes up for that wait.
    Off,
    /// After each third of the ttl. That leaves almost two thirds of it to repeat a renewal that
    /// has failed.
    #[default]
    ThirdOfTtl,
    /// At this interval. It must be shorter than the ttl minus its drift.
    Every(Duration),
}

impl From<Duration> for Renewal {
    fn from(interval: Duration) -> Self {
        Self::Every(interval)
    }
}

impl Config {
    /// Returns how long the keys live without a renewal.
    #[must_use]
    pub const fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Returns how many attempts an acquire makes. If a waiting caller learns that the resource may
    /// be free, it makes an extra attempt, which does not count.
    #[must_use]
    pub const fn attempts(&self) -> NonZeroU32 {
        self.attempts
    }

    /// Returns the pause between two attempts, without jitter.
    #[must_use]
    pub const fn retry_delay(&self) -> Duration {
        self.plain.retry_delay
    }

    /// Returns how much clocks may differ in speed.
    #[must_use]
    pub const fn drift(&self) -> DriftFactor {
        self.drift
    }

    /// Returns how long to wait for the replies to a command that is sent to all nodes: as
    /// configured, or `min(ttl / 5, 500 ms)`, but at least 1 ms. In the settings that a manager or
    /// a lock on etcd returns, the default is `min(ttl / 5, 2 s)`.
    #[must_use]
    pub fn operation_timeout(&self) -> Duration {
        const MAX_DEFAULT: Duration = Duration::from_millis(500);
        // A command takes a read and two writes to the disks of a majority.
        const MAX_DEFAULT_ON_ETCD: Duration = Duration::from_secs(2);
        const MIN: Duration = Duration::from_millis(1);

        let max = match self.store.0 {
            Store::Etcd => MAX_DEFAULT_ON_ETCD,
            Store::Redis | Store::WithoutProposals => MAX_DEFAULT,
        };
        self.plain
            .operation_timeout
            .unwrap_or_else(|| (self.ttl.as_duration() / 5).clamp(MIN, max))
    }

    /// Chooses the defaults for this kind of nodes. For the driver, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub const fn for_store(mut self, store: Store) -> Self {
        self.store.0 = store;
        self
    }

    /// Returns the time between two automatic renewals of a lease with this ttl, or `None` without
    /// automatic renewal.
    ///
    /// A configured interval fits the configured ttl. If an extension has made the ttl shorter, the
    /// interval is at most a third of it.
    pub(crate) fn renew_interval(&self, ttl: Ttl) -> Option<Duration> {
        let third = (ttl.as_duration() / 3).max(Duration::from_millis(1));
        match self.plain.renewal {
            Renewal::Off => None,
            Renewal::ThirdOfTtl => Some(third),
            Renewal::Every(interval) if ttl >= self.ttl => Some(interval),
            Renewal::Every(interval) => Some(interval.min(third)),
        }
    }

    /// Returns after how many failed renewals in a row the lease is given up, or `None` if renewal
    /// goes on while the lease is valid.
    /// For `redlock-driver` too, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub const fn renew_attempts(&self) -> Option<NonZeroU32> {
        self.renew_attempts
    }

    /// Returns whether and how often a held lease is renewed automatically.
    #[must_use]
    pub const fn renewal(&self) -> Renewal {
        self.plain.renewal
    }

    /// Returns the longest time that a lease can be held, renewals included.
    #[must_use]
    pub const fn max_hold(&self) -> Option<Duration> {
        self.plain.max_hold
    }

    /// Returns how long the resource stays locked at least. See
    /// [`ConfigBuilder::hold_at_least`](crate::ConfigBuilder::hold_at_least).
    #[must_use]
    pub const fn hold_at_least(&self) -> Option<Duration> {
        self.plain.hold_at_least
    }

    /// Whether a renewal stores the token again at nodes that have lost it.
    #[must_use]
    pub const fn repair(&self) -> bool {
        self.plain.repair
    }

    /// Returns the long restart guard: the uptime below which a server gives no votes. `None` for the
    /// default and for zero. See [`ConfigBuilder::restart_guard`](crate::ConfigBuilder::restart_guard).
    #[must_use]
    pub const fn restart_guard(&self) -> Option<Duration> {
        if self.restores_leases() {
            self.plain.restart_guard
        } else {
            None
        }
    }

    /// Whether a server that has just started gets the short guard, in which holders restore their
    /// keys. For the driver, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub const fn restores_leases(&self) -> bool {
        !matches!(self.plain.restart_guard, Some(Duration::ZERO))
    }

    /// Returns how many replicas must always confirm a write: 0 unless
    /// [`ConfigBuilder::replicas`](crate::ConfigBuilder::replicas) is set. The driver carries this
    /// out, not the machine.
    #[must_use]
    pub const fn replicas(&self) -> u32 {
        match self.plain.replicas {
            Some(replicas) => replicas,
            None => 0,
        }
    }

    /// Whether one replica confirms each write while the primary has one online. For the driver,
    /// and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub const fn follows_replicas(&self) -> bool {
        self.plain.replicas.is_none()
    }

    /// Whether a server that is evicting keys may grant leases. The driver carries this out, not
    /// the machine. See [`ConfigBuilder::allow_eviction`](crate::ConfigBuilder::allow_eviction).
    #[must_use]
    pub const fn allow_eviction(&self) -> bool {
        self.plain.allow_eviction
    }

    /// Whether the nodes notify a waiting caller when the key goes. The driver carries this out,
    /// not the machine.
    #[must_use]
    pub const fn wake_on_release(&self) -> bool {
        self.plain.wake_on_release
    }

    /// Whether fencing tokens follow the clock on one node too. See
    /// [`ConfigBuilder::fencing_by_clock`](crate::ConfigBuilder::fencing_by_clock).
    #[must_use]
    pub const fn fencing_by_clock(&self) -> bool {
        match self.plain.fencing_by_clock {
            Some(by_clock) => by_clock,
            None => matches!(self.store.0, Store::Redis),
        }
    }

    /// Returns the timeout for an attempt and its lease, after one that has timed out. For our own
    /// crates, and not part of the API.
    ///
    /// A new process knows nothing of a backlog. If hundreds gave up each attempt just as early, none
    /// would succeed, and their attempts would keep the server late.
    #[doc(hidden)]
    #[must_use]
    pub fn timeout_after_stall(&self, time_left: Duration) -> Duration {
        // The connection may be dead, so half of the time stays for further attempts.
        let longest = (self.ttl().as_duration() / 5).min(time_left / 2);
        longest.max(self.operation_timeout())
    }

    /// Checks a ttl: at least 1 ms must be left after the drift, and the key must not live longer
    /// than the restart guard.
    ///
    /// # Errors
    /// [`ConfigError::TooShort`] or [`ConfigError::TooLong`], with the bound.
    pub fn check_ttl(&self, ttl: Duration) -> Result<Ttl, ConfigError> {
        let checked = check_ttl(self.drift, ttl)?;
        match self.restart_guard() {
            Some(guard) if guard < guard_for(self.drift, checked) => {
                let max = self.drift.longest_ttl_within(guard);
                Err(ConfigError::TooLong {
                    field: "ttl",
                    value: ttl,
                    max,
                })
            }
            Some(_) | None => Ok(checked),
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            ttl: DEFAULT_TTL,
            attempts: DEFAULT_ATTEMPTS,
            drift: DriftFactor::DEFAULT,
            renew_attempts: None,
            plain: PlainSettings {
                retry_delay: DEFAULT_RETRY_DELAY,
                operation_timeout: None,
                renewal: Renewal::default(),
                max_hold: None,
                hold_at_least: None,
                repair: true,
                restart_guard: None,
                replicas: None,
                allow_eviction: false,
                wake_on_release: true,
                fencing_by_clock: None,
            },
            store: IgnoredByEq(Store::Redis),
        }
    }
}

/// Returns the shortest restart guard for keys with this ttl. When the server votes again, every
/// key that it may have forgotten must have expired, on any clock within the drift.
pub(super) fn guard_for(drift: DriftFactor, ttl: Ttl) -> Duration {
    ttl.as_duration().saturating_add(drift.drift(ttl))
}

pub(super) fn check_ttl(drift: DriftFactor, duration: Duration) -> Result<Ttl, ConfigError> {
    let too_short = ConfigError::TooShort {
        field: "ttl",
        value: duration,
        min: drift.smallest_ttl(),
    };
    match Ttl::new(duration) {
        Ok(ttl) if drift.validity(ttl).is_some() => Ok(ttl),
        Err(error @ ConfigError::TooLong { .. }) => Err(error),
        Ok(_) | Err(_) => Err(too_short),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_of_nodes_differ_but_their_configs_are_equal() {
        assert_ne!(Store::Redis, Store::Etcd);
        assert_eq!(Config::default().for_store(Store::Etcd), Config::default());
    }
}
