//! Lets servers pay for each connection and each byte that they get.

use std::collections::BTreeMap;

use crate::choices::Millis;

/// Each server does its work in the order of arrival, also that of clients that have gone.
pub(crate) struct Capacity {
    bytes_per_second: u64,
    /// A new connection costs as much as this many bytes.
    connection_cost: u64,
    /// Servers run once in this time, as under a CPU quota.
    period: Millis,
    /// For each server, the microsecond in which it has done all work so far.
    busy_until: BTreeMap<usize, u64>,
    charged_bytes: u64,
}

impl Capacity {
    pub(crate) const fn new(bytes_per_second: u64, connection_cost: u64, period: Millis) -> Self {
        Self {
            bytes_per_second,
            connection_cost,
            period,
            busy_until: BTreeMap::new(),
            charged_bytes: 0,
        }
    }

    /// Changes the rate for the work that arrives from here on.
    pub(crate) const fn set_rate(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Returns the cost of all work that any server has got.
    pub(crate) const fn charged_bytes(&self) -> u64 {
        self.charged_bytes
    }

    /// Returns when all servers have done the work that they have.
    pub(crate) fn idle_at(&self) -> Millis {
        self.busy_until.values().max().map_or(0, |at| at / 1_000)
    }

    pub(super) fn charge_connection(&mut self, server: usize, earliest: Millis) {
        self.charge(server, earliest, self.connection_cost);
    }

    /// Adds a command to the work of a server, and returns when it is executed.
    pub(super) fn charge_command(
        &mut self,
        server: usize,
        earliest: Millis,
        words: &[String],
    ) -> Millis {
        let header = |count: usize| "$0\r\n".len() + count.max(1).ilog10() as usize;
        let encoded = |word: &String| header(word.len()) + word.len() + "\r\n".len();
        let bytes = header(words.len()) + words.iter().map(encoded).sum::<usize>();

        self.charge(server, earliest, bytes as u64)
    }

    fn charge(&mut self, server: usize, earliest: Millis, bytes: u64) -> Millis {
        self.charged_bytes += bytes;

        let until = self.busy_until.entry(server).or_default();
        *until = (*until).max(earliest * 1_000) + bytes * 1_000_000 / self.bytes_per_second;
        (*until / 1_000).next_multiple_of(self.period)
    }
}
