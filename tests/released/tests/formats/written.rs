//! Pins the bytes that the current crates store.

use std::time::Duration;
use std::{env, fs, thread};

use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Stopwatch, may_shift_clocks};

use crate::entry::Entry;
use crate::support::Program;
use crate::{CURRENT_FORMAT, fixture, stores};

/// With `REDLOCK_NEW_FIXTURE=FILE`, this writes what `writer` has stored to that file first.
/// `REDLOCK_WRITER` names another build of that program.
#[test]
fn current_crates_store_the_fixture_of_the_current_format() {
    if !may_shift_clocks() {
        return;
    }
    let (redis, etcd) = (stores::start_redis(stores::now()), EtcdCluster::start(1));
    let program = env::var("REDLOCK_WRITER");
    let program = program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_writer"));
    let writer = Program::start(program, &[redis.url(), etcd.urls().remove(0)]);

    let mut tickets = Vec::new();
    while let Some((resource, ticket)) = writer.line().split_once(' ') {
        tickets.push(Entry::new("ticket", resource, "printed", ticket));
    }
    let read = || {
        [
            stores::read_redis(&redis),
            stores::read_etcd(&etcd),
            tickets.clone(),
        ]
        .concat()
    };

    // Waiters change their places a moment after the writer is done.
    if let Some(file) = env::var_os("REDLOCK_NEW_FIXTURE") {
        thread::sleep(Duration::from_secs(1));
        let mut entries = read();
        entries.sort_by(|left, right| (&left.kind, &left.key).cmp(&(&right.kind, &right.key)));
        let lines = entries.iter().map(|entry| format!("{entry}\n"));
        fs::write(file, String::from_iter(lines)).unwrap();
    }
    let expected = patterns(&fixture::read(CURRENT_FORMAT));
    let stopwatch = Stopwatch::start();
    while patterns(&read()) != expected && stopwatch.elapsed() < HANG_LIMIT / 4 {
        thread::sleep(Duration::from_millis(100));
    }

    let stored = patterns(&read());
    let new = Vec::from_iter(stored.iter().filter(|line| !expected.contains(line)));
    let missing = Vec::from_iter(expected.iter().filter(|line| !stored.contains(line)));
    assert!(stored == expected, "new: {new:#?}\nmissing: {missing:#?}");
    writer.finish();
}

fn patterns(entries: &[Entry]) -> Vec<String> {
    let mut patterns = Vec::from_iter(entries.iter().map(Entry::pattern));
    patterns.sort();
    patterns
}
