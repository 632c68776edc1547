//! The rules for leases that are held together. [`Leases`](super::Leases) documents them.
//!
//! They are functions because `redlock-blocking` keeps each lease in a type of its own. Not part of
//! the API.

use std::time::Duration;

use futures_util::future::join_all;
use redlock_core::Error;

use super::{LocksRunError, PartError};
use crate::api::lease::Lease;
use crate::runtime::Runtime;

/// Returns how long all leases are still held.
pub fn valid_for<'a, R: Runtime>(leases: impl Iterator<Item = &'a Lease<R>> + Clone) -> Duration {
    first_end(leases).map_or(Duration::ZERO, |(_, left)| left)
}

/// Fails for the first lease that is lost.
pub fn check<'a, R: Runtime>(
    leases: impl IntoIterator<Item = &'a Lease<R>>,
) -> Result<(), PartError> {
    for (part, lease) in leases.into_iter().enumerate() {
        lease
            .check()
            .map_err(|lost| PartError::new(part, lease.resource(), lost.into()))?;
    }
    Ok(())
}

/// Extends all leases, or none if the ttl is out of bounds for one.
pub async fn extend<R: Runtime>(leases: Vec<&Lease<R>>, ttl: Duration) -> Result<(), PartError> {
    for (part, lease) in leases.iter().enumerate() {
        let config = lease.inner().spec().config();
        config
            .check_ttl(ttl)
            .map_err(|error| PartError::new(part, lease.resource(), error.into()))?;
    }

    let extended = join_all(leases.iter().map(|lease| lease.extend(ttl))).await;
    let resources = leases.into_iter().map(Lease::resource);
    worst(extended.into_iter().zip(resources))
}

/// Releases all leases.
pub async fn release<R: Runtime>(leases: Vec<Lease<R>>) -> Result<(), PartError> {
    let resources: Vec<Box<str>> = leases.iter().map(|lease| lease.resource().into()).collect();
    let released = join_all(leases.into_iter().map(Lease::release)).await;
    worst(
        released
            .into_iter()
            .zip(resources.iter().map(AsRef::as_ref)),
    )
}

/// Combines the value of finished work with the result of the release.
pub fn run_result<T>(done: T, released: Result<(), PartError>) -> Result<T, LocksRunError<T>> {
    match released {
        Err(lost) if matches!(lost.error, Error::LockLost(_)) => {
            Err(LocksRunError::LostMeanwhile { lost, done })
        }
        // The work was done under the leases. A failed release was logged by the lease.
        Ok(()) | Err(_) => Ok(done),
    }
}

/// Makes an error that is about all parts, and so names no resource.
pub fn common_error(error: Error) -> PartError {
    PartError::new(0, "", error)
}

/// Returns the part that ends first, and how long it is still held.
pub(super) fn first_end<'a, R: Runtime>(
    leases: impl Iterator<Item = &'a Lease<R>> + Clone,
) -> Option<(usize, Duration)> {
    let clock = leases.clone().next()?.inner().runtime();

    loop {
        let begun = clock.now();
        let times_left = leases.clone().map(Lease::valid_for);
        let (part, left) = times_left.enumerate().min_by_key(|(_, left)| *left)?;

        // Each manager has a clock of its own, so they are read one after the other. Without this,
        // a part could end before the last one is read, and still count.
        let elapsed = clock.now().saturating_since(begun);

        // A part whose time has passed meanwhile may have been renewed. Zero means a loss, which is
        // final, so only the part itself may report that.
        let is_outdated = !left.is_zero() && left <= elapsed;
        if !is_outdated {
            return Some((part, left.saturating_sub(elapsed)));
        }
    }
}

/// Returns the worst result: a loss, or else any error. Of two that are equally bad, the first.
fn worst<'a>(results: impl Iterator<Item = (Result<(), Error>, &'a str)>) -> Result<(), PartError> {
    let mut first_error = None;

    for (part, (result, resource)) in results.enumerate() {
        let Err(error) = result else { continue };

        if matches!(error, Error::LockLost(_)) {
            return Err(PartError::new(part, resource, error));
        }
        if first_error.is_none() {
            first_error = Some(PartError::new(part, resource, error));
        }
    }

    first_error.map_or(Ok(()), Err)
}
