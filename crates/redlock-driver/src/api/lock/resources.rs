//! The lists of names that `lock_all` and `lock_any` take.

use std::borrow::Cow;
use std::sync::Arc;

/// Converts into the resources of [`lock_all`](crate::Manager::lock_all) or
/// [`lock_any`](crate::Manager::lock_any).
///
/// | argument | examples |
/// | --- | --- |
/// | a collection or an iterator whose items are `Into<Arc<str>>` | `["a", "b"]`, `Vec<String>`, `map.keys().cloned()` |
/// | a reference to a collection of strings | `&[&str]`, `&Vec<String>`, `&HashSet<Arc<str>>` |
///
/// The compiler infers `Marker`. Without it, the implementations would overlap.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a list of resources",
    note = "pass a collection of strings or a reference to one; for an iterator over references, add `.cloned()`"
)]
pub trait IntoResources<Marker> {
    /// Returns the names, in their order.
    // Not a method, or a glob import would add it to all iterators of strings.
    fn into_resources(names: Self) -> Vec<Arc<str>>;
}

#[diagnostic::do_not_recommend]
impl<I: IntoIterator<Item: Into<Arc<str>>>> IntoResources<()> for I {
    fn into_resources(names: Self) -> Vec<Arc<str>> {
        names.into_iter().map(Into::into).collect()
    }
}

// An argument must match one implementation only. So these are for references and not for
// iterators, whose item may be an `as_ref()` that is still to be inferred. And they name their
// items, because a type of the user may be `AsRef<str>` and match the one above too.
impl<'a, C: ?Sized> IntoResources<String> for &'a C
where
    &'a C: IntoIterator<Item = &'a String>,
{
    fn into_resources(names: Self) -> Vec<Arc<str>> {
        copy(names)
    }
}

impl<'a, 'b: 'a, C: ?Sized> IntoResources<&'b str> for &'a C
where
    &'a C: IntoIterator<Item = &'a &'b str>,
{
    fn into_resources(names: Self) -> Vec<Arc<str>> {
        copy(names)
    }
}

impl<'a, C: ?Sized> IntoResources<Box<str>> for &'a C
where
    &'a C: IntoIterator<Item = &'a Box<str>>,
{
    fn into_resources(names: Self) -> Vec<Arc<str>> {
        copy(names)
    }
}

impl<'a, 'b: 'a, C: ?Sized> IntoResources<Cow<'b, str>> for &'a C
where
    &'a C: IntoIterator<Item = &'a Cow<'b, str>>,
{
    fn into_resources(names: Self) -> Vec<Arc<str>> {
        copy(names)
    }
}

impl<'a, C: ?Sized> IntoResources<Arc<str>> for &'a C
where
    &'a C: IntoIterator<Item = &'a Arc<str>>,
{
    fn into_resources(names: Self) -> Vec<Arc<str>> {
        names.into_iter().cloned().collect()
    }
}

fn copy(names: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<Arc<str>> {
    names.into_iter().map(|name| name.as_ref().into()).collect()
}
