//! Keeps a place in the line at a Redis server.
//!
//! | key | value |
//! | --- | --- |
//! | the line | the numbers of the first and of the last place |
//! | the line and `:7` | exists while the owner of place 7 renews it |
//! | the line and `:7:first` | is set when place 7 becomes the first, which wakes its owner |
//!
//! All are strings, so the line needs no command that a lease does not need. Each call of the
//! script passes over the places at the front that have expired.

use std::future::{pending, poll_fn};
use std::ops::ControlFlow;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either, join, select};
use redlock_core::{Cause, CauseKind, Fault, Instant, NodeId, Reply};

use super::place::PositionSender;
use crate::node::Node;
use crate::request::{Description, KeyState, KeyWatch, Request, SendOptions, key_beside};
use crate::runtime::{Runtime, fork, timeout};
use crate::wait::times::{PLACE_RENEWAL_INTERVAL, place_ttl, reply_timeout};

/// A place at one server.
pub(super) struct ScriptPlace<R> {
    runtime: R,
    node_id: NodeId,
    node: Node,
    resource: String,
    line: String,
    /// The operation timeout of the leases on the same connection.
    operation_timeout: Duration,
    /// What the caller was told last. `None` before the first reply.
    rank: Option<PlaceRank>,
}

/// The number of a place, and that of the first place in its line.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PlaceRank {
    number: i64,
    first: i64,
}

/// The reply of `place.lua`.
struct PlaceReply {
    rank: PlaceRank,
    /// The time until the first place expires.
    first_ttl: Duration,
    /// This place is the first, and the resource is free.
    is_free: bool,
}

/// The watch of the key that is set when a place becomes the first.
enum FirstWatch {
    /// The place is the first already, or has no number yet.
    Unneeded,
    Open(Box<dyn KeyWatch>),
    Unavailable,
}

type PendingReply = BoxFuture<'static, Result<Reply, Fault>>;

impl<R: Runtime> ScriptPlace<R> {
    /// Prepares a place in the line for `resource`. It sends nothing yet.
    pub(super) fn new(
        runtime: &R,
        node_id: NodeId,
        node: &Node,
        resource: &str,
        operation_timeout: Duration,
    ) -> Self {
        Self {
            runtime: runtime.clone(),
            node_id,
            node: node.clone(),
            resource: resource.to_owned(),
            line: line_key(resource, node.is_cluster()),
            operation_timeout,
            rank: None,
        }
    }

    /// Joins the line, reports each position until the receiver is dropped, and leaves.
    pub(super) async fn run(mut self, positions: &mut PositionSender) -> Result<(), Cause> {
        let mut late = None;
        let result = self.stay(positions, &mut late).await;

        let has_left = match self.number() {
            // The place never got a number, so there is none to give up.
            None => true,
            Some(number) if result.is_ok() => {
                // `join` polls in this order, and the first poll gives the request to the node.
                let report = async { positions.send_given_up() };
                let (left, ()) = join(self.leave(number), report).await;
                left.is_ok()
            }
            // The node has just failed, so the caller does not wait for another call to it.
            Some(_) => false,
        };
        if !has_left || late.is_some() {
            // A place that is still there, or that the `late` call makes, would hold up the line
            // until it expires. A task removes it, so that the caller can go on to the next node.
            let _ = fork::spawn(&self.runtime.clone(), self.clean_up(late));
        }

        result
    }

    /// Leaves the line after a failure. A server that has stalled executes the `late` call when it
    /// goes on, which makes a new place. Only the reply tells its number.
    async fn clean_up(self, late: Option<PendingReply>) {
        let end = self.runtime.now().saturating_add(MAX_STALL);
        let late_reply = pin!(async {
            let reply = timeout::timeout_at(&self.runtime, end, late?).await?;
            parse(reply).ok()
        });

        let reply = match select(late_reply, pin!(self.leave_until_expiry(self.number()))).await {
            // No late reply comes, so there is only the known place to leave.
            Either::Left((None, leave_known)) => return leave_known.await,
            // The place in the reply has replaced the known one.
            Either::Left((Some(reply), _)) => Some(reply),
            // The known place is gone, but the late call may still make a new one.
            Either::Right(((), late_reply)) => late_reply.await,
        };

        if let Some(reply) = reply {
            self.leave_until_expiry(Some(reply.rank.number)).await;
        }
    }

    /// Tries to remove a place for as long as it can exist, unless the manager is closed.
    async fn leave_until_expiry(&self, number: Option<i64>) {
        let end = self.runtime.now().saturating_add(self.ttl());
        let Some(number) = number else { return };

        while self.runtime.now() < end {
            match self.leave(number).await {
                Ok(()) => return,
                Err(cause) if cause.kind() == CauseKind::Closed => return,
                Err(_) => timeout::sleep(&self.runtime, PLACE_RENEWAL_INTERVAL / 4).await,
            }
        }
    }

    async fn leave(&self, number: i64) -> Result<(), Cause> {
        self.call("leave", Some(number), &mut None).await.map(drop)
    }

    /// Joins the line, and renews the place until the receiver of `positions` is dropped. After a
    /// timeout, `late` has the reply that is still to come.
    async fn stay(
        &mut self,
        positions: &mut PositionSender,
        late: &mut Option<PendingReply>,
    ) -> Result<(), Cause> {
        let mut watch = FirstWatch::Unneeded;
        loop {
            // If the place is dropped meanwhile, this call still runs to its end: leaving the line
            // needs the number in its reply.
            let sent_at = self.runtime.now();
            let reply = self.call("stay", self.number(), late).await?;
            let PlaceRank { number, first } = reply.rank;

            // A place that the line has passed over gets a new number, and so another key to watch.
            // One that took itself for the first has ended its watch, and needs a new one too.
            let has_new_number = self.number() != Some(number);
            if number == first {
                watch = FirstWatch::Unneeded;
            } else if has_new_number || matches!(watch, FirstWatch::Unneeded) {
                watch = self.watch(number);
            }

            if self.rank != Some(reply.rank) {
                self.report(reply.rank, positions);
            } else if reply.is_free {
                // The caller's watch of the resource may have missed the release.
                positions.send_free();
            }

            // If the owner of the first place is dead, the next call must come right after its
            // expiry.
            let first_expired_at = self
                .runtime
                .now()
                .saturating_add(reply.first_ttl + EXPIRY_MARGIN);
            let renew_at = sent_at
                .saturating_add(PLACE_RENEWAL_INTERVAL)
                .min(first_expired_at);
            let waited = self.watch_until(renew_at, number, &mut watch, positions);
            if waited.await?.is_break() {
                return Ok(());
            }
        }
    }

    /// Waits until `end`, and meanwhile reports if place `number` becomes the first. Breaks if the
    /// receiver of `positions` is dropped.
    async fn watch_until(
        &mut self,
        end: Instant,
        number: i64,
        watch: &mut FirstWatch,
        positions: &mut PositionSender,
    ) -> Result<ControlFlow<()>, Cause> {
        let mut may_watch_again = true;
        loop {
            let next_event = timeout::timeout_at(&self.runtime, end, watch.becomes_first());
            let Some(event) = positions.unless_dropped(next_event).await else {
                return Ok(ControlFlow::Break(()));
            };

            match event {
                None => return Ok(ControlFlow::Continue(())),
                Some(Ok(())) => {
                    *watch = FirstWatch::Unneeded;
                    self.report(
                        PlaceRank {
                            number,
                            first: number,
                        },
                        positions,
                    );
                }
                // The tracking connection may have been replaced.
                Some(Err(WatchEnded)) if may_watch_again => {
                    *watch = self.watch(number);
                    may_watch_again = false;
                }
                // A waiter that cannot be woken would delay all that are behind it.
                Some(Err(WatchEnded)) => return Err(Cause::new(CauseKind::Disconnected)),
            }
        }
    }

    fn report(&mut self, rank: PlaceRank, positions: &PositionSender) {
        self.rank = Some(rank);
        positions.send(self.node_id, rank.number == rank.first);
    }

    fn number(&self) -> Option<i64> {
        self.rank.map(|rank| rank.number)
    }

    /// Returns how long the place lasts after a call. If the reply to the first call is lost, the
    /// number of the place is unknown, and no call can remove it. So the first call sets the
    /// shortest ttl.
    fn ttl(&self) -> Duration {
        match self.rank {
            None => place_ttl(Duration::ZERO),
            Some(_) => place_ttl(self.operation_timeout),
        }
    }

    fn watch(&self, number: i64) -> FirstWatch {
        let key = format!("{}:{number}:first", self.line);
        match self.node.watch(&key.into()) {
            Some(watch) => FirstWatch::Open(watch),
            None => FirstWatch::Unavailable,
        }
    }

    /// Runs `place.lua`. After a timeout, `late` has the reply that is still to come.
    async fn call(
        &self,
        action: &str,
        number: Option<i64>,
        late: &mut Option<PendingReply>,
    ) -> Result<PlaceReply, Cause> {
        let now = self.runtime.now();
        let deadline = now.saturating_add(reply_timeout(self.operation_timeout));
        let request = self.request(action, number, deadline);

        loop {
            let mut pending = self.node.send_and_wait(&request).boxed();
            let Some(reply) = timeout::timeout_at(&self.runtime, deadline, &mut pending).await
            else {
                *late = Some(pending);
                return Err(Cause::new(CauseKind::Timeout));
            };

            // A burst of other leases can fill the node's room for commands. The call is repeated
            // then, because after a failure the manager would avoid this node for all lines.
            let is_full =
                matches!(&reply, Err(fault) if fault.cause().kind() == CauseKind::Overloaded);
            let retry_at = self.runtime.now().saturating_add(OVERLOAD_PAUSE);
            if !is_full || retry_at >= deadline {
                return parse(reply);
            }
            timeout::sleep_until(&self.runtime, retry_at).await;
        }
    }

    fn request(&self, action: &str, number: Option<i64>, deadline: Instant) -> Request {
        let ttl = self.ttl().as_millis().to_string();
        // Places are numbered from 1, so the script makes a new one for 0.
        let number = number.unwrap_or(0).to_string();
        let arguments = [&*ttl, &number, action, &self.resource].map(str::as_bytes);

        let options = SendOptions {
            reply_timeout: self.operation_timeout,
            ..SendOptions::default()
        };
        Request::script(&SCRIPT, &[&self.line], &arguments, deadline, options)
    }
}

/// Reads the four integers that `place.lua` returns.
fn parse(reply: Result<Reply, Fault>) -> Result<PlaceReply, Cause> {
    let fields = match reply {
        Ok(Reply::Array(fields)) => fields,
        Ok(Reply::Error(error)) => return Err(error.to_cause()),
        Ok(_) => return Err(Cause::new(CauseKind::UnexpectedReply)),
        Err(fault) => return Err(fault.cause().clone()),
    };

    let [
        Reply::Int(number),
        Reply::Int(first),
        Reply::Int(first_ttl),
        Reply::Int(is_free),
    ] = fields[..]
    else {
        return Err(Cause::new(CauseKind::UnexpectedReply));
    };

    Ok(PlaceReply {
        rank: PlaceRank { number, first },
        // The script passes over expired places, so this is never negative.
        first_ttl: Duration::from_millis(first_ttl.unsigned_abs()),
        is_free: is_free == 1,
    })
}

/// Tells the `count` places behind the first one that they are first too, for a queue that has an
/// item for each. The order of the line stays, so a place is behind again at its first renewal
/// after its `:first` key has expired.
pub(crate) async fn wake_line(
    runtime: &impl Runtime,
    node: &Node,
    resource: &str,
    count: u64,
    operation_timeout: Duration,
) {
    static WAKE: Description = Description::new(include_str!("wake.lua"));

    let line = line_key(resource, node.is_cluster());
    let ttl = place_ttl(operation_timeout).as_millis().to_string();
    let count = count.min(MAX_WOKEN).to_string();
    let arguments = [ttl.as_bytes(), count.as_bytes()];
    let deadline = runtime.now().saturating_add(operation_timeout);
    let request = Request::script(
        &WAKE,
        &[&line],
        &arguments,
        deadline,
        SendOptions::default(),
    );

    // After a failure, the places become the first one by one.
    let _ = timeout::timeout_at(runtime, deadline, node.send_and_wait(&request)).await;
}

/// The node reports nothing more for a key.
struct WatchEnded;

impl FirstWatch {
    /// Resolves when the watched key is set.
    async fn becomes_first(&mut self) -> Result<(), WatchEnded> {
        let watch = match self {
            Self::Unneeded => return pending().await,
            Self::Unavailable => return Err(WatchEnded),
            Self::Open(watch) => watch,
        };

        poll_fn(|cx| {
            loop {
                match ready!(watch.poll_state(cx)) {
                    KeyState::Free => {}
                    // Any change of the key counts as "first", because a read would cost a round
                    // trip. If that is wrong, the next renewal corrects it.
                    KeyState::Held(_) | KeyState::Changed => return Poll::Ready(Ok(())),
                    KeyState::Ended => return Poll::Ready(Err(WatchEnded)),
                }
            }
        })
        .await
    }
}

/// Returns the name of the line. It begins with the resource, so the same access rules cover it. On
/// a Cluster its tag puts all keys of the line into one slot, which is that of the resource unless
/// that has unusual braces.
fn line_key(resource: &str, is_cluster: bool) -> String {
    let has_empty_tag = resource
        .split_once('{')
        .is_some_and(|(_, rest)| rest.starts_with('}'));
    if is_cluster && has_empty_tag {
        // If the first braces of a key are empty, a Cluster ignores all later tags. So a tag goes
        // before them.
        return line_key(&resource.replacen('{', "{line}{", 1), is_cluster);
    }

    key_beside(resource, "line")
}

static SCRIPT: Description = Description::new(include_str!("place.lua"));

/// The pause before the script is offered again to a node that has too many unanswered commands.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(20);

/// How long after the expiry of the first place the others call the script.
const EXPIRY_MARGIN: Duration = Duration::from_millis(10);

/// How long the reply to a call is awaited after its timeout.
const MAX_STALL: Duration = Duration::from_secs(30);

/// Bounds the time for which one call blocks the server.
const MAX_WOKEN: u64 = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_slot(key: &str) -> u16 {
        crate::redis::slot_rules::hash_slot(key.as_bytes())
    }

    #[test]
    fn keys_of_a_line_have_one_slot() {
        for (resource, is_usual) in [
            ("a", true),
            ("{user}:7", true),
            ("a{b", false),
            ("a}b", false),
            ("a:{}", false),
            ("{}{b}", false),
        ] {
            let line = line_key(resource, true);
            assert_eq!(
                hash_slot(&line),
                hash_slot(&format!("{line}:7:first")),
                "{line}"
            );
            assert_eq!(hash_slot(&line) == hash_slot(resource), is_usual, "{line}");
        }
    }
}
