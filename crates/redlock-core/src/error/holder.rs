//! Reports why the holder of a resource could not be read.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use crate::cause::Cause;
use crate::text::server_at;

/// Too few nodes replied to tell whether a resource has a holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub struct HolderUnknown {
    /// The name of each node without a usable reply, and the cause.
    pub failures: Vec<(Arc<str>, Cause)>,
}

impl fmt::Display for HolderUnknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the holder is unknown")?;
        for (node, cause) in &self.failures {
            write!(f, "; {}: {cause}", server_at(node))?;
            if let Some(remedy) = cause.remedy() {
                write!(f, " (remedy: {remedy})")?;
            }
        }
        Ok(())
    }
}
