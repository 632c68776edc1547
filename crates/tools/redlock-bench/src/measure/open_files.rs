//! Raises this process's limit of open files.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::failure::Failure;

/// Raises the limit to `needed`, unless it is higher. Children that start later inherit it.
pub(crate) fn allow(needed: usize) -> Result<(), Failure> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, soft.max(needed as u64), hard).map_err(|_| {
        format!("the clients need {needed} open files, and the limit is {hard}").into()
    })
}
