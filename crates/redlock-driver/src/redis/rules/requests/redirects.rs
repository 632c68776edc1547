//! Decides what a request does after an error from a primary of a cluster.

use std::time::Duration;

use redlock_core::{Cause, CauseKind, ErrorClass, Fault, Instant, Reply, ServerError};

use crate::redis::rules::pipeline::{EndedTry, Entry};
use crate::redis::slot_rules::Redirect;
use crate::request::Role;

/// Where a request goes for its next try.
#[derive(Debug, PartialEq)]
pub(crate) enum Reroute {
    /// At once to the primary that `MOVED` or `ASK` names.
    Follow(Redirect),
    /// At the next tick of the cluster's monitor, to the primary of its slot.
    Pause,
}

/// Returns where a request goes after this error, or `None` if the error is its result.
pub(crate) fn reroute<S>(now: Instant, entry: &Entry<S>, error: &ServerError) -> Option<Reroute> {
    if !entry.is_wanted() {
        return None;
    }

    let time_left = entry.request.deadline.saturating_since(now);
    // After the end of its call only a release is worth sending, because it still frees the key.
    let is_useful = entry.request.role == Role::Release || now < entry.awaited_until();
    let may_follow = is_useful && entry.redirects < MAX_REDIRECTS;

    // A repeated release has pauses of its own. Near its deadline a caller gets the error, which
    // explains more than a timeout.
    let may_pause = entry.repeat.is_none() && time_left > 3 * TICK_INTERVAL;

    match Redirect::parse(error.code(), error.message()) {
        Some(redirect) if may_follow => Some(Reroute::Follow(redirect)),
        // After so many redirects, the servers disagree about the slot.
        Some(_) if may_pause => Some(Reroute::Pause),
        None if may_pause && is_slot_moving(error) => Some(Reroute::Pause),
        // The error is not about a moving slot, or the request may neither follow nor pause.
        _ => None,
    }
}

/// Turns a redirect that there was no time to follow into a timeout. As an error of the server, it
/// would come with the advice to use the URL of the cluster.
pub(crate) fn explain_if_unfollowed<S>(ended: EndedTry<S>) -> EndedTry<S> {
    let Ok(Reply::Error(error)) = ended.reply() else {
        return ended;
    };
    if ErrorClass::of(error.code()) != ErrorClass::Redirect {
        return ended;
    }

    let detail = format!(
        "no time left to follow {} {}",
        error.code(),
        error.message()
    );
    let cause = Cause::described(CauseKind::Timeout, detail);
    ended.replace(Fault::NotExecuted(cause))
}

/// Returns whether the error says that the slot is on its way to another primary.
fn is_slot_moving(error: &ServerError) -> bool {
    match error.code() {
        // Only some keys of the request have moved.
        "TRYAGAIN" => true,
        // After `CLUSTER FAILOVER`, the old primary can for a time know no new primary, while other
        // members do.
        "CLUSTERDOWN" => error.message().starts_with("Hash slot not served"),
        _ => false,
    }
}

/// The time between two ticks of the cluster's monitor.
pub(crate) const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// How many redirects in a row a request follows without a pause.
pub(crate) const MAX_REDIRECTS: u8 = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, entry};
    use crate::redis::testing::{delete, set};

    #[test]
    fn request_follows_a_redirect_or_pauses_while_it_has_time() {
        let moved = &ServerError::new("MOVED", "1 a:1");
        let try_again = &ServerError::new("TRYAGAIN", "");
        let not_served = &ServerError::new("CLUSTERDOWN", "Hash slot not served");
        let down = &ServerError::new("CLUSTERDOWN", "The cluster is down");
        let follow = || Some(Reroute::Follow(Redirect::parse("MOVED", "1 a:1").unwrap()));

        for (request, redirects, error, expected) in [
            (set(1, 1), 0, moved, follow()),
            (set(1, 0), 0, moved, None),
            (delete(1, 0), 0, moved, follow()),
            (set(1, 151), MAX_REDIRECTS, moved, Some(Reroute::Pause)),
            (set(1, 151), 0, try_again, Some(Reroute::Pause)),
            (set(1, 150), 0, try_again, None),
            (set(1, 151), 0, not_served, Some(Reroute::Pause)),
            (set(1, 151), 0, down, None),
        ] {
            let mut entry = entry(1, request);
            entry.redirects = redirects;
            assert_eq!(reroute(at(0), &entry, error), expected, "{error:?}");

            entry.sink = None;
            assert_eq!(reroute(at(0), &entry, error), None);
        }
    }
}
