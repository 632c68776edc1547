//! Identifies a pool within a manager, and names its line at the nodes.

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

/// The resources of a pool.
#[derive(Clone)]
pub(crate) struct PoolKey {
    resources: Arc<[Arc<str>]>,
    hash: u64,
    line: Option<Arc<str>>,
}

impl PoolKey {
    /// Creates the key for resources that are sorted and distinct, so that all callers and managers
    /// get the same one.
    pub(crate) fn new(resources: Arc<[Arc<str>]>) -> Self {
        let mut hasher = DefaultHasher::new();
        resources.hash(&mut hasher);

        let has_line = (MAX_LINES + 1..=MAX_WATCHED).contains(&resources.len());
        let line = has_line.then(|| line_name(&resources));

        Self {
            resources,
            hash: hasher.finish(),
            line,
        }
    }

    /// Returns what managers pass to `Lines` to wait for this pool. `None` if the pool is too small
    /// or too large for a line.
    pub(crate) const fn line(&self) -> Option<&Arc<str>> {
        self.line.as_ref()
    }

    pub(super) fn resources(&self) -> &[Arc<str>] {
        &self.resources
    }

    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }
}

/// Returns a name that the ACL permissions for the line of the first resource cover.
///
/// Pools that only overlap must not wait for each other, so the name has a digest of all resources.
/// Programs of all versions must get the same digest, which `DefaultHasher` does not promise.
fn line_name(resources: &[Arc<str>]) -> Arc<str> {
    let mut list = String::new();
    for resource in resources {
        let _ = write!(list, "{}:{resource}", resource.len());
    }

    // `Script` is how `redis` offers SHA-1.
    let script = redis::Script::new(&list);
    let first = &resources[0];
    format!("{first}:redlock-line:any:{:.16}", script.get_hash()).into()
}

/// The most resources in whose own lines a caller waits. A larger pool has one line for all.
pub(crate) const MAX_LINES: usize = 8;

/// The most keys of a pool that are watched. A node has room for ten times as many, which other
/// locks need too.
pub(super) const MAX_WATCHED: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    fn line(size: usize) -> Option<Arc<str>> {
        let names = (0..size).map(|number| format!("s{number}").into());
        PoolKey::new(names.collect()).line().cloned()
    }

    #[test]
    fn name_of_the_line_is_part_of_the_stored_format() {
        // printf 2:s%d 0 1 2 3 4 5 6 7 8 | sha1sum
        assert_eq!(
            line(9).as_deref(),
            Some("s0:redlock-line:any:bc378100c0d71a2c")
        );
        assert_ne!(line(9), line(10));
    }

    #[test]
    fn small_and_huge_pools_have_no_line() {
        let has_line = [0, 8, 9, 1_024, 1_025].map(|size| line(size).is_some());
        assert_eq!(has_line, [false, false, true, true, false]);
    }
}
