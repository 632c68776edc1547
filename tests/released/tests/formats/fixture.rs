//! Reads a fixture, and starts servers that have its keys.

use std::fs;
use std::time::Duration;

use redlock_claims::Claims;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Server};
use redlock_tokio::{Config, Manager, Renewal, Tokio};

use crate::entry::Entry;
use crate::stores;

/// Servers with the keys of a fixture. The clock of Redis begins at the time of the fixture.
pub(crate) struct Loaded {
    pub(crate) format: u32,
    pub(crate) entries: Vec<Entry>,
    pub(crate) redis: Server,
    /// `None` for format 1, which has no leases on etcd.
    pub(crate) etcd: Option<EtcdCluster>,
}

impl Loaded {
    pub(crate) fn start(format: u32) -> Self {
        let entries = read(format);
        let etcd = (format >= 2).then(|| EtcdCluster::start(1));
        if let Some(etcd) = &etcd {
            stores::fill_etcd(etcd, &entries);
        }

        let redis = stores::start_redis(time_of(&entries));
        stores::fill_redis(&redis, &entries);
        Self {
            format,
            entries,
            redis,
            etcd,
        }
    }

    /// Returns the value of the entry of this kind, key and part.
    #[track_caller]
    pub(crate) fn value(&self, kind: &str, key: &str, part: &str) -> &str {
        let is_wanted =
            |entry: &&Entry| entry.kind == kind && entry.key == key && entry.part == part;
        let entry = self.entries.iter().find(is_wanted);
        &entry
            .unwrap_or_else(|| panic!("the fixture lacks {kind} {key} {part}"))
            .value
    }

    /// Sets the clock of Redis to this long after the time of the fixture.
    pub(crate) fn set_clock(&self, later: Duration) {
        let later = i64::try_from(later.as_millis()).unwrap();
        stores::set_clock(&self.redis, time_of(&self.entries) + later);
    }

    pub(crate) fn on_redis(&self) -> Manager {
        Manager::single(self.redis.url(), config()).unwrap()
    }

    pub(crate) fn on_etcd(&self) -> Option<Manager> {
        let node = EtcdNode::new(self.etcd.as_ref()?.urls());
        Some(Manager::single(node, config()).unwrap())
    }

    /// Returns a manager for each server, with the kind of the entries of its leases.
    pub(crate) fn managers(&self) -> Vec<(&'static str, Manager)> {
        let mut managers = vec![("string", self.on_redis())];
        managers.extend(self.on_etcd().map(|manager| ("etcd", manager)));
        managers
    }

    /// Opens a queue with the settings of the writer.
    pub(crate) fn queue(&self, name: &str) -> Claims<Tokio> {
        let queue = Claims::new(&self.on_redis(), name).unwrap();
        queue.configure(|settings| settings.attempts(2)).unwrap()
    }
}

/// Reads the fixture of a format.
pub(crate) fn read(format: u32) -> Vec<Entry> {
    let file = format!(
        "{}/fixtures/format-{format}.tsv",
        env!("CARGO_MANIFEST_DIR")
    );
    let text = fs::read_to_string(file).unwrap();
    text.lines().map(Entry::parse).collect()
}

fn time_of(entries: &[Entry]) -> i64 {
    let clock = entries.iter().find(|entry| entry.kind == "clock").unwrap();
    clock.value.parse().unwrap()
}

fn config() -> Config {
    let settings = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .fencing_by_clock(false)
        .auto_renew(Renewal::Off);
    settings.build().unwrap()
}
