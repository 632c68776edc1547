//! Finds out whether releases can use `DELEX` or `DELIFEQ`, which are faster than a script.
//!
//! A try would leave a refusal in the `ACL LOG` if the user lacks the command. So `INFO` must show
//! a server that has it, and then one release asks in its script whether the user may run it.

use redlock_core::{Fault, Reply};

use super::packed::PackedPipeline;
use crate::request::{Request, Syntax};

/// What is known of the command with which a server compares and deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NativeDelete {
    #[default]
    Unavailable,
    /// The server has it, and the user's permission is unknown.
    Offered(Syntax),
    Permitted(Syntax),
}

impl NativeDelete {
    /// Appends a release that also checks the permission for `syntax`.
    pub(super) fn pack_check(syntax: Syntax, release: &Request, out: &mut PackedPipeline) {
        let key = release.key.as_bytes();
        let token = release.value();
        let token = token.as_ref().map_or_default(|token| token.as_bytes());
        let script = DELETE_AND_CHECK.as_bytes();

        if syntax == Syntax::DelEx {
            out.push([b"EVAL", script, b"1", key, token, b"DELEX", b"IFEQ"], 0);
        } else {
            out.push([b"EVAL", script, b"1", key, token, b"DELIFEQ"], 0);
        }
    }

    /// Returns what the reply to a check shows, and leaves in it the reply to the release.
    pub(super) fn from_check(syntax: Syntax, reply: &mut Result<Reply, Fault>) -> Self {
        match reply {
            Ok(Reply::Int(sum @ (2 | 3))) => {
                *sum -= 2;
                Self::Permitted(syntax)
            }
            _ => Self::Unavailable,
        }
    }
}

/// Compares and deletes. Adds 2 to the reply if the user may run the command `ARGV[2]`.
const DELETE_AND_CHECK: &str = "\
local deleted = redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0
local _, permitted = pcall(redis.acl_check_cmd, ARGV[2], KEYS[1], ARGV[3] or ARGV[1])
return permitted == true and deleted + 2 or deleted
";
