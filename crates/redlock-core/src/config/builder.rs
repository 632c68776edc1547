//! Collects the settings of a lease and checks them.

use core::fmt;
use core::num::NonZeroU32;
use core::time::Duration;

use super::error::{at_least, at_most};
use super::settings::{PlainSettings, Store, check_ttl, guard_for};
use crate::config::{Config, ConfigError, DriftFactor, Renewal, Ttl};
use crate::ignored_by_eq::IgnoredByEq;
use crate::restart_guard::RestartGuard;

const MIN_DURATION: Duration = Duration::from_millis(1);

/// Collects settings; [`build`](Self::build) checks them together.
#[derive(Clone, PartialEq)]
#[must_use = "settings take effect when `build` has checked them"]
pub struct ConfigBuilder {
    ttl: Duration,
    attempts: u32,
    drift: Drift,
    renew_attempts: Option<u32>,
    plain: PlainSettings,
}

/// Lists all settings side by side.
impl fmt::Debug for ConfigBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            ttl,
            attempts,
            drift,
            renew_attempts,
            plain,
        } = self;

        let mut fields = f.debug_struct("ConfigBuilder");
        fields
            .field("ttl", ttl)
            .field("attempts", attempts)
            .field("drift", drift)
            .field("renew_attempts", renew_attempts);
        plain.add_to(&mut fields);
        fields.finish()
    }
}

/// A drift factor: from the user, or from settings that have been checked.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Drift {
    Given(f64),
    Checked(DriftFactor),
}

impl Config {
    /// Starts from the defaults: ttl 30 s, 3 attempts, 200 ms between them, drift factor 0.01,
    /// operation timeout `min(ttl / 5, 500 ms)` or on etcd `min(ttl / 5, 2 s)`, a renewal after
    /// each third of the ttl.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }

    /// Returns a builder that starts from these settings.
    pub fn to_builder(&self) -> ConfigBuilder {
        ConfigBuilder::from(self)
    }
}

impl ConfigBuilder {
    /// Sets how long the keys live without a renewal. Parts below a millisecond are cut off.
    ///
    /// After a crash of the holder, the resource stays locked for up to this time.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how many attempts `acquire` makes, at least 1. Early attempts, made because the lease
    /// may have become free, do not count. Nor do repetitions after a split vote.
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }

    /// Sets the pause after a failed attempt. A uniform random 0 to 50 % is added, so that
    /// contenders do not retry at the same time. Zero means the shortest pause, 1 ms.
    pub const fn retry_delay(mut self, delay: Duration) -> Self {
        self.plain.retry_delay = delay;
        self
    }

    /// Sets how much clocks may differ in speed, from 0 (included) to 1 (excluded). This part of
    /// the ttl, plus 2 ms, is taken off the validity. The default of 0.01 covers any quartz, but
    /// not each time daemon.
    pub const fn drift_factor(mut self, factor: f64) -> Self {
        self.drift = Drift::Given(factor);
        self
    }

    /// Sets how long to wait for the replies to a command that is sent to all nodes, at least 1 ms.
    /// The default is `min(ttl / 5, 500 ms)`, and on etcd `min(ttl / 5, 2 s)`.
    ///
    /// It includes connecting, and also bounds a release. If it is too short, calls with a single
    /// attempt fail, and connections are replaced.
    pub const fn operation_timeout(mut self, timeout: Duration) -> Self {
        self.plain.operation_timeout = Some(timeout);
        self
    }

    /// Sets when a held lease is renewed: at an interval, if this is a duration, or as [`Renewal`]
    /// says. The default is after each third of the ttl. With [`Renewal::Off`], a lease ends with
    /// its ttl.
    ///
    /// An interval is at least 1 ms, and less than the ttl minus its drift. To leave time for a
    /// second try, keep it three operation timeouts below that.
    ///
    /// The runtime that runs your work also sends the renewals. Work that computes for long without
    /// an `.await` needs a thread of its own, or the lease is lost. Move the lease to that thread,
    /// so that it lives as long as the work.
    pub fn auto_renew(mut self, renewal: impl Into<Renewal>) -> Self {
        self.plain.renewal = renewal.into();
        self
    }

    /// Gives up the lease after this many failed renewals in a row, at least 1. By default, renewal
    /// is tried while the lease is valid. Has no effect with [`Renewal::Off`].
    pub const fn renew_attempts(mut self, attempts: u32) -> Self {
        self.renew_attempts = Some(attempts);
        self
    }

    /// Ends the lease this long after it was acquired, however often it was renewed. At least 1 ms.
    /// This limits how long a hung holder can block others. It ends a leader too, whose lock can
    /// lift the manager's limit with [`Duration::MAX`].
    pub const fn max_hold(mut self, max_hold: Duration) -> Self {
        self.plain.max_hold = Some(max_hold);
        self
    }

    /// Keeps the resource locked until this long after the lease was acquired, also if the lease is
    /// released or dropped before. From 1 ms to [`Ttl::MAX`](crate::Ttl::MAX). The span can be
    /// longer than the ttl.
    ///
    /// This is for a job that runs once per interval on one of several machines. Without it, a
    /// machine whose clock is late can run the job again after a short run.
    ///
    /// The span must also cover the time for which the other machines keep trying.
    ///
    /// A release then gives the key the remaining time as its ttl instead of deleting it. If the
    /// release succeeds, a majority of the nodes keeps the resource locked for that time, by their
    /// clocks. Otherwise:
    ///
    /// | the lease | the resource is locked |
    /// | --- | --- |
    /// | is dropped, closed, released after `max_hold`, or its release fails | for the span if the release reaches a majority, otherwise for the ttl |
    /// | is lost in another way | until the release or drop, for the ttl at most |
    /// | has a holder that crashes | for the ttl |
    /// | reached no caller, as after a cancelled acquire | until its keys are deleted, which begins at once |
    pub const fn hold_at_least(mut self, span: Duration) -> Self {
        self.plain.hold_at_least = Some(span);
        self
    }

    /// Lets an automatic renewal store the token again at nodes that have lost it, for example
    /// because they were down at the acquire. On by default, and without effect on a single node.
    ///
    /// A repaired node counts once the other nodes have granted a renewal, which shows that no other
    /// client has had the lease.
    pub const fn repair(mut self, repair: bool) -> Self {
        self.plain.repair = repair;
        self
    }

    /// Sets for how long a server that has just started grants no leases, because it may have
    /// forgotten those that it granted.
    ///
    /// | guard | effect |
    /// | --- | --- |
    /// | 2 s, the default | A server grants nothing for 2 s, and holders set their keys again in that time. Acquiring calls wait, and their own time begins afterwards. |
    /// | `Duration::ZERO` | No guard, and no key is set again. For tests that start their own Redis. |
    /// | any other, of at least the ttl plus its drift | As the default, and acquires fail while the server's uptime is below the guard. That also covers a holder that is cut off during the restart. |
    ///
    /// The default applies to the connections that the library opens to Redis itself, and to a
    /// `MemoryServer` that has restarted. It does not apply to a proxy that keeps its connections
    /// through the restart.
    ///
    /// A long guard must cover the longest ttl that *any* client of the nodes uses, and all clients
    /// must set it. Only the ttl of this configuration can be checked, and not
    /// [`hold_at_least`](Self::hold_at_least). After each restart, planned ones included, the node is
    /// missing for that time. The Redis user needs the permission for `INFO`, and the library must
    /// open the node's connections itself, or creating the manager fails.
    ///
    /// This is a setting of the manager, not of one lock.
    pub const fn restart_guard(mut self, guard: Duration) -> Self {
        self.plain.restart_guard = Some(guard);
        self
    }

    /// Counts an acquire or extension only when this many replicas of the server have confirmed it
    /// (`WAIT`). The same holds for the span of [`hold_at_least`](Self::hold_at_least) and for the
    /// writes of a queue. 0 turns confirmation off.
    ///
    /// Without this setting, one replica confirms while the primary has one online, and all do in a
    /// cluster. Calls wait for a late replica, and go on if there is none. With this setting, they
    /// never go on with fewer.
    ///
    /// A lease and its fencing token then survive a failover, if the promoted replica is one that
    /// has confirmed. While the primary has fewer replicas, as it may after a failover, no lease is
    /// acquired or extended: [`CauseKind::NotReplicated`](crate::CauseKind::NotReplicated).
    /// Replicas have a third of the operation timeout. The key of an acquire that they do not
    /// confirm is deleted, and a held lease lasts until its old end. The server ends `WAIT` up to
    /// 100 ms late, so with a timeout below 150 ms a missing replica looks like a silent server.
    ///
    /// This is a setting of the manager, not of one lock. The Redis user needs the permissions for
    /// `WAIT` and `CLIENT ID`. The library must open the node's connections itself, or creating the
    /// manager fails.
    pub const fn replicas(mut self, replicas: u32) -> Self {
        self.plain.replicas = Some(replicas);
        self
    }

    /// Takes leases and queue items from a server that is evicting keys too. Off by default.
    ///
    /// Such a server may have evicted the key of a holder, so **two clients can then hold the same
    /// lease**. Without this setting, a call fails with
    /// [`CauseKind::Evicting`](crate::CauseKind::Evicting) if the server has evicted keys and
    /// is over 90 % full, or was seen evicting within the ttl. After an eviction at an unknown time,
    /// the first calls wait for 2 s.
    ///
    /// This is a setting of the manager, not of one lock.
    pub const fn allow_eviction(mut self, allow: bool) -> Self {
        self.plain.allow_eviction = allow;
        self
    }

    /// Lets waiting managers form a line, and wakes the first when the key is released or expires.
    /// On by default.
    ///
    /// Idle workers of a queue are woken by a new item. Without this setting, or if the nodes
    /// cannot report changes, all waiting managers ask after each `retry_delay`.
    ///
    /// While a caller waits, this costs one more connection and about one script a second.
    pub const fn wake_on_release(mut self, wake: bool) -> Self {
        self.plain.wake_on_release = wake;
        self
    }

    /// Makes the fencing tokens of one logical Redis at least as large as the clock, in
    /// microseconds since 1970. On by default. With `false`, the tokens are 1, 2, 3 and so on. On
    /// several independent nodes tokens always follow the clock.
    ///
    /// With it, tokens go on growing after a restart without data, after a failover to a replica
    /// that is behind, or from a restored backup. Without it, such a server gives old tokens again.
    /// Acquisitions are in order if they lie further apart than twice the error of the clients'
    /// clocks.
    ///
    /// Such tokens have 16 digits, so whatever stores them needs 64 bits. A counter stays that large
    /// if the setting is turned off again.
    ///
    /// The default does not apply on etcd, or with another transport that cannot propose numbers.
    /// If you set `true` there, etcd refuses each lock
    /// ([`FencingUnsupported`](crate::FencingUnsupported)). Another transport refuses a lock with a
    /// fencing key, and a lock without one has no fencing token.
    pub const fn fencing_by_clock(mut self, by_clock: bool) -> Self {
        self.plain.fencing_by_clock = Some(by_clock);
        self
    }

    /// Checks the settings and returns them.
    ///
    /// # Errors
    /// A [`ConfigError`] that names the setting, its value and the bound it breaks.
    pub fn build(self) -> Result<Config, ConfigError> {
        let mut plain = self.plain;
        let drift = match self.drift {
            Drift::Given(factor) => DriftFactor::new(factor)?,
            Drift::Checked(factor) => factor,
        };
        let ttl = check_ttl(drift, self.ttl)?;
        let validity = drift.validity(ttl).unwrap_or_default();

        at_least(MIN_DURATION, "operation_timeout", plain.operation_timeout)?;
        at_least(MIN_DURATION, "max_hold", plain.max_hold)?;
        at_least(MIN_DURATION, "hold_at_least", plain.hold_at_least)?;
        at_most(Ttl::MAX, "hold_at_least", plain.hold_at_least)?;

        // The duration of the default guard names that guard, and not a long one.
        let is_default = |guard: &Duration| *guard == RestartGuard::DURATION;
        plain.restart_guard = plain.restart_guard.filter(|guard| !is_default(guard));

        // A restarted node must not vote until every key that it has lost would have expired.
        let long_guard = plain.restart_guard.filter(|guard| !guard.is_zero());
        at_least(guard_for(drift, ttl), "restart_guard", long_guard)?;

        // A renewal must be due while the lease is still valid.
        if let Renewal::Every(interval) = plain.renewal {
            at_least(MIN_DURATION, "auto_renew", Some(interval))?;
            let max = validity.saturating_sub(Duration::from_nanos(1));
            at_most(max, "auto_renew", Some(interval))?;
        }

        Ok(Config {
            ttl,
            attempts: count("attempts", self.attempts)?,
            drift,
            renew_attempts: self
                .renew_attempts
                .map(|n| count("renew_attempts", n))
                .transpose()?,
            plain,
            store: IgnoredByEq(Store::Redis),
        })
    }
}

impl Default for ConfigBuilder {
    fn default() -> Self {
        Self::from(&Config::default())
    }
}

impl From<&Config> for ConfigBuilder {
    fn from(config: &Config) -> Self {
        Self {
            ttl: config.ttl.as_duration(),
            attempts: config.attempts.get(),
            drift: Drift::Checked(config.drift),
            renew_attempts: config.renew_attempts.map(NonZeroU32::get),
            plain: config.plain,
        }
    }
}

fn count(field: &'static str, value: u32) -> Result<NonZeroU32, ConfigError> {
    NonZeroU32::new(value).ok_or(ConfigError::Zero { field })
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use alloc::string::ToString;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn defaults_match_the_documentation() {
        let config = Config::builder().build().unwrap();
        assert_eq!(config, Config::default());
        assert_eq!(config.ttl().as_millis(), 30_000);
        assert_eq!(config.attempts().get(), 3);
        assert_eq!(config.retry_delay(), ms(200));
        assert_eq!(config.drift(), DriftFactor::DEFAULT);
        assert_eq!(config.operation_timeout(), ms(500));
        assert_eq!(config.renew_interval(config.ttl()), Some(ms(10_000)));
        assert!(config.repair());
        assert!(config.fencing_by_clock());
    }

    #[test]
    fn default_that_is_written_down_equals_one_that_is_left_out() {
        let written = [
            Config::builder().ttl(ms(30_000)),
            Config::builder().auto_renew(Renewal::ThirdOfTtl),
            Config::builder().repair(true),
            Config::builder().attempts(3),
            Config::builder().retry_delay(ms(200)),
            Config::builder().wake_on_release(true),
            Config::builder().drift_factor(0.01),
            Config::builder().allow_eviction(false),
            Config::builder().restart_guard(ms(2_000)),
        ];
        for builder in written {
            assert_eq!(builder.build(), Ok(Config::default()));
        }
    }

    /// A `Config` remembers that these are set, because their defaults follow the ttl or the nodes.
    #[test]
    fn derived_default_that_is_written_down_has_the_same_value() {
        let written = Config::builder()
            .operation_timeout(ms(500))
            .auto_renew(ms(10_000))
            .fencing_by_clock(true);
        let values = |config: Config| {
            let interval = config.renew_interval(config.ttl());
            (
                config.operation_timeout(),
                interval,
                config.fencing_by_clock(),
            )
        };

        assert_eq!(values(written.build().unwrap()), values(Config::default()));
    }

    #[test]
    fn guard_of_2_s_is_the_default_with_any_ttl() {
        for ttl in [ms(1_000), ms(3_600_000)] {
            let left_out = Config::builder().ttl(ttl);
            let written = left_out.clone().restart_guard(ms(2_000));

            assert_eq!(written.build().unwrap(), left_out.build().unwrap());
        }
    }

    #[test]
    fn short_ttl_shortens_the_operation_timeout() {
        assert_eq!(
            Config::builder()
                .ttl(ms(300))
                .build()
                .unwrap()
                .operation_timeout(),
            ms(60)
        );
        assert_eq!(
            Config::builder()
                .ttl(ms(4))
                .build()
                .unwrap()
                .operation_timeout(),
            ms(1)
        );
    }

    #[test]
    fn each_error_names_the_setting_and_its_bound() {
        let cases = [
            (
                Config::builder().ttl(Duration::ZERO),
                "ttl 0ns is too short: it must be at least 4ms",
            ),
            (
                Config::builder().ttl(ms(3)),
                "ttl 3ms is too short: it must be at least 4ms",
            ),
            (
                Config::builder().ttl(ms(10)).drift_factor(0.9),
                "ttl 10ms is too short: it must be at least 30ms",
            ),
            (
                Config::builder().attempts(0),
                "attempts is 0: it must be at least 1",
            ),
            (
                Config::builder().renew_attempts(0),
                "renew_attempts is 0: it must be at least 1",
            ),
            (
                Config::builder().operation_timeout(Duration::ZERO),
                "operation_timeout 0ns is too short: it must be at least 1ms",
            ),
            (
                Config::builder().max_hold(Duration::ZERO),
                "max_hold 0ns is too short: it must be at least 1ms",
            ),
            (
                Config::builder().hold_at_least(Duration::ZERO),
                "hold_at_least 0ns is too short: it must be at least 1ms",
            ),
            (
                Config::builder().auto_renew(Duration::ZERO),
                "auto_renew 0ns is too short: it must be at least 1ms",
            ),
            (
                Config::builder().ttl(ms(1_000)).auto_renew(ms(988)),
                "auto_renew 988ms is too long: it must be at most 987.999999ms",
            ),
            (
                Config::builder().ttl(ms(10_000)).restart_guard(ms(10_101)),
                "restart_guard 10.101s is too short: it must be at least 10.102s",
            ),
            (
                Config::builder().drift_factor(f64::NAN),
                "drift_factor NaN is not a number from 0 (included) to 1 (excluded)",
            ),
        ];
        for (builder, message) in cases {
            assert_eq!(builder.build().unwrap_err().to_string(), message);
        }
        assert_matches!(
            Config::builder().ttl(Duration::MAX).build(),
            Err(ConfigError::TooLong { .. })
        );
    }

    #[test]
    fn to_builder_keeps_all_settings() {
        let config = Config::builder()
            .ttl(ms(1_234))
            .attempts(7)
            .retry_delay(ms(5))
            .drift_factor(0.002)
            .operation_timeout(ms(50))
            .auto_renew(ms(100))
            .renew_attempts(2)
            .max_hold(ms(9_999))
            .hold_at_least(ms(5_000))
            .repair(false)
            .restart_guard(ms(60_000))
            .wake_on_release(false)
            .fencing_by_clock(false)
            .build()
            .unwrap();
        assert_eq!(config.to_builder().build().unwrap(), config);
    }

    #[test]
    fn ttl_is_limited_by_the_restart_guard() {
        let config = Config::builder()
            .ttl(ms(10_000))
            .restart_guard(ms(20_202))
            .build()
            .unwrap();
        assert_eq!(config.check_ttl(ms(20_000)).unwrap().as_millis(), 20_000);
        assert_eq!(
            config.check_ttl(ms(20_001)).unwrap_err().to_string(),
            "ttl 20.001s is too long: it must be at most 20s"
        );
    }

    #[test]
    fn renewal_interval_follows_a_shorter_ttl() {
        let third = Config::builder()
            .ttl(ms(3_000))
            .auto_renew(Renewal::ThirdOfTtl)
            .build()
            .unwrap();
        assert_eq!(third.renew_interval(third.ttl()), Some(ms(1_000)));
        let own = Config::builder()
            .ttl(ms(3_000))
            .auto_renew(ms(2_000))
            .build()
            .unwrap();
        assert_eq!(own.renew_interval(own.ttl()), Some(ms(2_000)));
        assert_eq!(
            own.renew_interval(Ttl::from_millis(300).unwrap()),
            Some(ms(100))
        );
        assert_eq!(
            own.renew_interval(Ttl::from_millis(30_000).unwrap()),
            Some(ms(2_000))
        );
    }
}
