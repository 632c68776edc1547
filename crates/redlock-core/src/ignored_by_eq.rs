//! Keeps a field out of the derived comparison and hash of its owner.

use core::hash::{Hash, Hasher};

/// A field such as a measurement. All values are equal, so they never make two owners differ.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IgnoredByEq<T>(pub(crate) T);

impl<T> PartialEq for IgnoredByEq<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for IgnoredByEq<T> {}

impl<T> Hash for IgnoredByEq<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
