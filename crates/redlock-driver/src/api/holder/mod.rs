//! Tells who holds a resource, and whether the nodes would grant a lease.

mod probe;
pub(super) mod reader;
mod watch;

use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, SystemTime};

use redlock_core::{HolderInfo, printable};

pub(crate) use self::reader::HolderReader;
pub use self::watch::HolderWatch;

/// The holder of a resource. It has details only if the lease has a [`label`](crate::Lock::label).
///
/// Two leases give different values, even if their details are equal. The texts come from another
/// process: `Display` escapes them, and the methods do not.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    /// A hash of the value. The value itself is not kept, because its token would let a reader
    /// release the lease.
    digest: u64,
    info: Option<HolderInfo>,
    is_released: bool,
}

impl Holder {
    /// Reads the value of a key.
    #[doc(hidden)]
    #[must_use]
    pub fn from_value(value: &[u8]) -> Self {
        let (info, is_released) = HolderInfo::parse(value).unzip();
        Self {
            digest: BuildHasherDefault::<DefaultHasher>::new().hash_one(value),
            is_released: is_released == Some(true),
            info,
        }
    }

    /// The label of the lease.
    #[must_use]
    pub fn label(&self) -> Option<&str> {
        Some(&self.info.as_ref()?.label)
    }

    /// The name of the holder's machine or container.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.info
            .as_ref()
            .map(|info| &*info.host)
            .filter(|host| !host.is_empty())
    }

    /// The id of the holder's process.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        Some(self.info.as_ref()?.pid)
    }

    /// When the attempt that got the lease began, on the holder's clock. Renewals do not change it.
    #[must_use]
    pub fn since(&self) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.info.as_ref()?.since_millis))
    }

    /// Whether the lease has ended, and the resource is locked only for the rest of
    /// [`hold_at_least`](crate::Lock::hold_at_least). Always false for a lease without a label.
    #[must_use]
    pub const fn is_released(&self) -> bool {
        self.is_released
    }
}

/// Writes `process 4711 on web-3 (label)`.
impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(info) = &self.info else {
            return f.write_str("a client without a label");
        };
        write!(f, "process {}", info.pid)?;
        if !info.host.is_empty() {
            write!(f, " on {}", printable(&info.host))?;
        }
        if !info.label.is_empty() {
            write!(f, " ({})", printable(&info.label))?;
        }
        Ok(())
    }
}
