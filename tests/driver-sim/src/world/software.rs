//! Says which commands a server has besides those of Redis 7.

use crate::coverage::listed;

listed! {
    /// The program that all servers of a run are.
    Software {
        Redis7,
        /// It has `DELEX`.
        Redis8,
        /// It has `DELIFEQ`, and `SET` with `IFEQ`.
        Valkey9,
    }
}

impl Software {
    /// Takes turns by a remainder that no other choice of a scenario uses.
    pub(crate) const fn of_seed(seed: u64) -> Self {
        match seed % 7 {
            0..3 => Self::Redis7,
            3..5 => Self::Redis8,
            _ => Self::Valkey9,
        }
    }

    /// Returns the version of Redis that it reports.
    pub(super) const fn redis_version(self) -> &'static str {
        match self {
            // From 7.2 on, a `WAIT` waits only for the writes of its own connection.
            Self::Redis7 | Self::Valkey9 => "7.2.4",
            Self::Redis8 => "8.4.0",
        }
    }

    /// Returns the lines of `INFO server` that name it.
    pub(super) fn version_fields(self) -> String {
        let redis = format!("redis_version:{}\r\n", self.redis_version());
        match self {
            Self::Redis7 | Self::Redis8 => redis,
            Self::Valkey9 => redis + "valkey_version:9.0.0\r\n",
        }
    }
}
