//! Says which script a command runs, and lets another crate model a script of its own. Not part of
//! the API.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::any::Any;
use core::fmt::Debug;
use core::panic::{RefUnwindSafe, UnwindSafe};

use super::model_data::ModelData;
use super::server::Server;
use crate::command::{DelayedRelease, Override, Reply, ServerError};
use crate::token::{FencingToken, Token};

/// The script that a command runs on a [`MemoryNode`](crate::MemoryNode).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[allow(
    unpredictable_function_pointer_comparisons,
    reason = "a clone has the same pointer"
)]
pub enum MemoryScript {
    /// The script of its intent.
    OfIntent,
    /// A delayed release, which leaves this value in the keys.
    DelayedRelease(Token),
    /// The script of this override.
    Override(Override),
    /// A restore with this fencing token, which replaces the keys that have one of these tokens.
    Replace(Option<FencingToken>, String),
    /// A function that models the script of another crate, and the `ARGV` of that script. The
    /// intent is ignored.
    Model(
        fn(&mut ModelCall<'_>) -> Result<Reply, ServerError>,
        Vec<Vec<u8>>,
    ),
}

impl MemoryScript {
    /// Returns the script for a command of a lease.
    #[must_use]
    pub const fn of(overridden: Option<Override>, release: Option<DelayedRelease>) -> Self {
        match (overridden, release) {
            (Some(overridden), _) => Self::Override(overridden),
            (None, Some(release)) => Self::DelayedRelease(release.replacement),
            (None, None) => Self::OfIntent,
        }
    }
}

/// The server while the function of a [`MemoryScript::Model`] runs.
#[derive(Debug)]
pub struct ModelCall<'a> {
    /// The first of `KEYS`.
    pub key: &'a str,
    /// `ARGV`.
    pub arguments: &'a [Vec<u8>],
    pub(super) server: Server<'a>,
}

impl ModelCall<'_> {
    /// Returns the server's time in milliseconds.
    #[must_use]
    pub fn now(&self) -> i64 {
        i64::try_from(self.server.now.div_euclid(1_000_000)).unwrap_or(i64::MAX)
    }

    /// Fails as a write does on a read-only server.
    pub fn check_writable(&self) -> Result<(), ServerError> {
        self.server.check_writable()
    }

    /// Does what `INCR` does.
    pub fn increment(&mut self, key: &str) {
        let count = self
            .server
            .value(key)
            .and_then(|count| count.parse().ok())
            .unwrap_or(0_u64);
        self.server
            .keys
            .put(key, count.wrapping_add(1).to_string().into(), None);
    }

    /// Returns the data that the model keeps under this name. A restart without data deletes it.
    ///
    /// # Errors
    /// `WRONGTYPE` if the name has data of another type.
    pub fn data<T>(&mut self, name: &str) -> Result<&mut T, ServerError>
    where
        T: Any + Clone + Debug + Default + Eq + Send + Sync + UnwindSafe + RefUnwindSafe,
    {
        let data = self
            .server
            .keys
            .models
            .entry(name.into())
            .or_insert_with(ModelData::new::<T>);
        data.downcast_mut()
            .ok_or_else(|| ServerError::new("WRONGTYPE", "the key has another type"))
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;
    use core::time::Duration;

    use super::*;
    use crate::command::{CommandExtras, Intent};
    use crate::memory::MemoryNode;
    use crate::time::Instant;

    const NOW: Instant = Instant::from_epoch(Duration::from_micros(7_900));

    /// Adds the time to a sum, and replies the sum.
    fn add_time(node: &mut MemoryNode) -> Reply {
        let model = |call: &mut ModelCall<'_>| {
            call.check_writable()?;
            call.increment("calls");
            let now = call.now();
            let sum = call.data::<i64>(call.key)?;
            *sum += now;
            Ok(Reply::Int(*sum))
        };
        let intent = Intent::CompareAndDelete {
            token: Token::from_bytes([0; Token::LEN]),
        };
        let script = MemoryScript::Model(model, Vec::new());
        node.execute_script(
            NOW,
            "sum",
            &intent,
            &CommandExtras::default(),
            &script,
            None,
        )
    }

    #[test]
    fn data_of_a_model_is_cloned_compared_and_lost_with_the_keys() {
        let mut node = MemoryNode::new();
        assert_eq!(add_time(&mut node), Reply::Int(7));
        let mut copy = node.clone();
        assert_eq!(copy, node);
        assert_eq!(
            (add_time(&mut node), node.get(NOW, "calls")),
            (Reply::Int(14), Some("2"))
        );
        copy.set(NOW, "calls", "2", None);
        assert_ne!(copy, node);
        assert_eq!(add_time(&mut copy), Reply::Int(14));

        node.restart_empty();
        assert_eq!(add_time(&mut node), Reply::Int(7));
        node.set_read_only(true);
        assert_matches!(add_time(&mut node), Reply::Error(error) if error.code() == "READONLY");
    }
}
