//! Makes the servers a cache, and writes the pages of another application to it.

use std::ops::Range;

use redis::cmd;
use redlock_tests::harness::{Server, ServerBuilder};

/// The hash tag of all keys. In a Cluster, it puts pages and locks into one shard.
pub(crate) const TAG: &str = "{soak}";

const PAGE_BYTES: usize = 10_000;
const PAGES_PER_BATCH: usize = 100;

/// The pages that are in the cache between faults. They take about a quarter of its memory.
const USUAL_PAGES: Range<usize> = 0..400;

/// The pages that fill the cache three times over.
const FURTHER_PAGES: Range<usize> = 400..5_400;

/// Gives a server a memory limit, and otherwise the defaults of Redis.
pub(crate) fn configure(server: ServerBuilder) -> ServerBuilder {
    server
        .with_defaults()
        .arg("--maxmemory", "16mb")
        .arg("--maxmemory-policy", "volatile-lru")
}

/// Writes the usual pages.
pub(crate) fn stock(primary: &Server) {
    write(primary, USUAL_PAGES);
}

/// Writes more pages than fit, so that the server evicts keys.
pub(crate) fn overfill(primary: &Server) {
    let before = evicted_keys(primary);
    write(primary, FURTHER_PAGES);

    assert!(evicted_keys(primary) > before, "no key was evicted");
}

/// Deletes the further pages, and writes the usual ones again.
pub(crate) fn make_room(primary: &Server) {
    let keys = Vec::from_iter(FURTHER_PAGES.map(key));
    cmd("DEL")
        .arg(keys)
        .exec(&mut primary.connection())
        .unwrap();

    stock(primary);
}

fn write(primary: &Server, pages: Range<usize>) {
    let mut connection = primary.connection();
    let content = "x".repeat(PAGE_BYTES);

    // On a busy machine, a round trip for each page would keep the cache full for minutes.
    for batch in Vec::from_iter(pages).chunks(PAGES_PER_BATCH) {
        let mut sets = redis::pipe();
        for &page in batch {
            sets.set_ex(key(page), &content, 3_600);
        }
        sets.exec(&mut connection).unwrap();
    }
}

fn key(page: usize) -> String {
    format!("page:{TAG}:{page}")
}

fn evicted_keys(server: &Server) -> u64 {
    server.info("evicted_keys").unwrap().parse().unwrap()
}
