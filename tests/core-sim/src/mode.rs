//! Selects the assumption that a scenario breaks.

use std::fmt;
use std::str::FromStr;

/// The assumption that a scenario breaks, if any. All modes but six break one that leases depend on, and must lead to
/// two holders, or to wrong fencing tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Mode {
    /// All assumptions hold.
    #[default]
    Sound,
    /// The servers' clocks jump forward.
    ClockJump,
    /// Servers restart without their data and are back at once.
    RestartEmpty,
    /// Like [`RestartEmpty`](Self::RestartEmpty), but all clients have a restart guard for the longest ttl. This
    /// prevents two holders: a server gives no votes until the keys that it lost have expired.
    GuardedRestart,
    /// Like [`GuardedRestart`](Self::GuardedRestart), with a guard of a quarter of a ttl, which is too short.
    ShortGuard,
    /// Two of the nodes are one server for some clients, and two servers for others.
    SameServer,
    /// Two of the nodes are one server for all clients. This costs availability, but there are never two holders: any
    /// two majorities of nodes share a node, and the server behind it gives a key to one client only.
    SharedServer,
    /// Replies to an earlier attempt count for the current one.
    OldReplies,
    /// Clocks differ in speed by more than the configured drift.
    ExcessDrift,
    /// Validity counts from the reply instead of the request.
    ReplyTime,
    /// All attempts use the same token.
    OneToken,
    /// The network delivers some requests twice.
    TwiceSent,
    /// The clock of a client stops while its machine is suspended.
    StoppedClock,
    /// Servers lose their fencing counters, and clients have no wall clocks. This does not lead to two holders, but to
    /// fencing tokens that do not grow.
    LostCounter,
    /// The ttl of an extension counts from when it was sent, so an extension that arrives after a later one moves the end
    /// of the key back.
    LateExtension,
    /// Like [`LateExtension`](Self::LateExtension), but a server refuses an extension if the key has changed since it was
    /// sent. This is how leases on etcd work, and it prevents two holders.
    NamedRevision,
    /// Servers restart without their data, and clients have the default guard. Each holder reaches the server within
    /// the guard and restores its keys. This prevents two holders, and keeps each lease.
    Restore,
    /// Like [`Restore`](Self::Restore), but clients acquire during the guard.
    RestoreWithoutGuard,
    /// Like [`Restore`](Self::Restore), but some clients are cut off from the server beyond the guard. Two can then hold
    /// the lease at once, but the first learns of its loss when it reaches the server.
    CutOff,
    /// Like [`CutOff`](Self::CutOff), but a restore counts without proof, so the first holder goes on.
    CutOffWithoutProof,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 20] = [
        Self::Sound,
        Self::ClockJump,
        Self::RestartEmpty,
        Self::GuardedRestart,
        Self::ShortGuard,
        Self::SameServer,
        Self::SharedServer,
        Self::OldReplies,
        Self::ExcessDrift,
        Self::ReplyTime,
        Self::OneToken,
        Self::TwiceSent,
        Self::StoppedClock,
        Self::LostCounter,
        Self::LateExtension,
        Self::NamedRevision,
        Self::Restore,
        Self::RestoreWithoutGuard,
        Self::CutOff,
        Self::CutOffWithoutProof,
    ];

    /// Returns whether the mode must lead to a violation.
    #[must_use]
    pub const fn is_unsafe(self) -> bool {
        !matches!(
            self,
            Self::Sound
                | Self::SharedServer
                | Self::GuardedRestart
                | Self::NamedRevision
                | Self::Restore
                | Self::CutOff
        )
    }

    /// Returns whether clients have the default guard, and restore their keys after a restart.
    pub(crate) const fn restores(self) -> bool {
        matches!(self, Self::Restore | Self::RestoreWithoutGuard) || self.cuts_off()
    }

    /// Returns whether clients may reach a restarted server only after its guard.
    pub(crate) const fn cuts_off(self) -> bool {
        matches!(self, Self::CutOff | Self::CutOffWithoutProof)
    }

    /// Returns the only invariant that is checked, unless all are.
    pub(crate) const fn checked_invariant(self) -> Option<&'static str> {
        match self {
            Self::Sound | Self::Restore | Self::CutOff => None,
            Self::CutOffWithoutProof => Some("continuity"),
            Self::LostCounter => Some("fencing"),
            _ => Some("exclusion"),
        }
    }

    /// Returns the name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sound => "sound",
            Self::ClockJump => "clock-jump",
            Self::RestartEmpty => "restart-empty",
            Self::GuardedRestart => "guarded-restart",
            Self::ShortGuard => "short-guard",
            Self::SameServer => "same-server",
            Self::SharedServer => "shared-server",
            Self::OldReplies => "old-replies",
            Self::ExcessDrift => "excess-drift",
            Self::ReplyTime => "reply-time",
            Self::OneToken => "one-token",
            Self::TwiceSent => "twice-sent",
            Self::StoppedClock => "stopped-clock",
            Self::LostCounter => "lost-counter",
            Self::LateExtension => "late-extension",
            Self::NamedRevision => "named-revision",
            Self::Restore => "restore",
            Self::RestoreWithoutGuard => "restore-without-guard",
            Self::CutOff => "cut-off",
            Self::CutOffWithoutProof => "cut-off-without-proof",
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|mode| mode.name() == name)
            .ok_or_else(|| {
                let names = Self::ALL.map(Self::name).join(", ");
                format!("no such mode: {name}; there are {names}")
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mode_names_parse_back() {
        for mode in Mode::ALL {
            assert_eq!(mode.to_string().parse(), Ok(mode));
        }
        assert!(
            "soundly"
                .parse::<Mode>()
                .unwrap_err()
                .starts_with("no such mode: soundly; there are sound, ")
        );
    }
}
