//! Makes public calls yield before they fail.
//!
//! A call fails without waiting if its runtime shuts down, its manager is closed, its node is down
//! or its input is invalid. A task that repeats such a call would never return to its runtime. The
//! runtime could then neither drop that task, nor run the one that connects again.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::Poll;

/// Returns the result of `call`. If that is an error at the first poll, it yields once before. For
/// the crates of this workspace, and not part of the API.
///
/// The caller pins `call`, so that a large future is not stored twice.
pub fn cooperative<T, E>(
    call: Pin<&mut impl Future<Output = Result<T, E>>>,
) -> impl Future<Output = Result<T, E>> {
    cooperative_if(call, |_| true)
}

/// Does what [`cooperative`] does, but only for the errors that `must_yield` accepts.
pub(crate) fn cooperative_if<T, E>(
    mut call: Pin<&mut impl Future<Output = Result<T, E>>>,
    must_yield: impl Fn(&E) -> bool,
) -> impl Future<Output = Result<T, E>> {
    let mut was_polled = false;
    let mut delayed_error = None;

    poll_fn(move |cx| {
        if let Some(error) = delayed_error.take() {
            return Poll::Ready(Err(error));
        }

        let has_yielded = mem::replace(&mut was_polled, true);
        match call.as_mut().poll(cx) {
            Poll::Ready(Err(error)) if !has_yielded && must_yield(&error) => {
                delayed_error = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            polled => polled,
        }
    })
}
