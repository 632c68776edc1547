//! Builds the requests that read keys.

use super::etcd::RangeRequest;

impl RangeRequest {
    /// Reads one key with its value.
    pub(crate) fn of(key: &[u8]) -> Self {
        Self {
            key: key.to_vec(),
            ..Self::default()
        }
    }

    /// Reads at most `limit` of the keys that begin with `prefix`, without their values.
    pub(crate) fn with_prefix(prefix: &str, limit: i64) -> Self {
        let (key, range_end) = match prefix.as_bytes() {
            // The range ends before the prefix with its last byte increased. No byte of UTF-8
            // is 255.
            all @ [start @ .., last] => (all.to_vec(), [start, &[last + 1]].concat()),
            // To etcd, this range means all keys.
            [] => (vec![0], vec![0]),
        };
        Self {
            key,
            range_end,
            limit,
            keys_only: true,
            ..Self::default()
        }
    }

    /// Reads only keys that were created before this revision, the latest first.
    pub(crate) fn created_before(self, revision: i64) -> Self {
        Self {
            max_create_revision: revision - 1,
            sort_order: DESCEND,
            sort_target: CREATE,
            ..self
        }
    }
}

const DESCEND: i32 = 2;
const CREATE: i32 = 2;
