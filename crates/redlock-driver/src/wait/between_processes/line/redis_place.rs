//! Keeps a place in the line at a Redis server.
//!
//! | key | value |
//! | --- | --- |
//! | the line | the numbers of the first and of the last place |
//! | the line and `:7` | exists while the owner of place 7 renews it |
//! | the line and `:7:first` | is set when place 7 becomes the first, which wakes its owner |
//!
//! All are strings, so the line needs no command that a lease does not need. Each call of the script passes over the
//! places at the front that have expired.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either, select};
use redlock_core::{Cause, CauseKind, Fault, Reply};

use super::PositionSender;
use crate::node::Node;
use crate::request::{Description, KeyState, KeyWatch, Request, SendOptions};
use crate::runtime::{Runtime, fork, timeout};
use crate::wait::times::{RENEWAL, place_ttl, reply_timeout};

/// A place at one server.
pub(super) struct ScriptPlace<R> {
    runtime: R,
    node: Node,
    resource: String,
    line: String,
    /// The operation timeout of the leases on the same connection.
    operation_timeout: Duration,
    /// 0 before the first reply.
    number: i64,
}

impl<R: Runtime> ScriptPlace<R> {
    pub(super) fn new(
        runtime: &R,
        node: &Node,
        resource: &str,
        operation_timeout: Duration,
    ) -> Self {
        Self {
            runtime: runtime.clone(),
            node: node.clone(),
            resource: resource.to_owned(),
            line: line_key(resource, node.is_cluster()),
            operation_timeout,
            number: 0,
        }
    }

    /// Joins the line, reports each position until the receiver is dropped, and leaves.
    pub(super) async fn run(mut self, positions: &mut PositionSender) -> Result<(), Cause> {
        let mut late = None;
        let result = self.stay(positions, &mut late).await;
        let has_left =
            self.number == 0 || (result.is_ok() && self.leave(self.number).await.is_ok());
        if !has_left || late.is_some() {
            // The place would hold up the line until it expires. Its caller goes on to the next node meanwhile.
            let _ = fork::spawn(&self.runtime.clone(), self.clean_up(late));
        }
        result
    }

    /// Leaves the line after a failure. A server that has stalled executes the `late` call when it goes on, which makes a
    /// new place. Only the reply tells its number.
    async fn clean_up(self, late: Option<PendingReply>) {
        let end = self.runtime.now().saturating_add(LONGEST_STALL);
        let late =
            pin!(async { parse(timeout::timeout_at(&self.runtime, end, late?).await?).ok() });
        let reply = match select(late, pin!(self.leave_until_expiry(self.number))).await {
            Either::Left((None, leave)) => return leave.await,
            Either::Left((reply, _)) => reply,
            Either::Right(((), late)) => late.await,
        };
        if let Some([number, ..]) = reply {
            self.leave_until_expiry(number).await;
        }
    }

    /// Tries to remove a place for as long as it can exist.
    async fn leave_until_expiry(&self, number: i64) {
        let end = self.runtime.now().saturating_add(self.ttl());
        while number != 0
            && self.runtime.now() < end
            && self
                .leave(number)
                .await
                .is_err_and(|it| it.kind() != CauseKind::Closed)
        {
            timeout::sleep(&self.runtime, RENEWAL / 4).await;
        }
    }

    async fn leave(&self, number: i64) -> Result<(), Cause> {
        self.call("leave", number, &mut None).await.map(drop)
    }

    async fn stay(
        &mut self,
        positions: &mut PositionSender,
        late: &mut Option<PendingReply>,
    ) -> Result<(), Cause> {
        let (mut watch, mut known) = (None, None);
        loop {
            let sent = self.runtime.now();
            // If the place is dropped meanwhile, this call still runs to its end: leaving the line needs the number in
            // its reply.
            let [number, first, left, is_free] = self.call("stay", self.number, late).await?;
            if number == first {
                watch = None;
            } else if number != self.number || watch.is_none() {
                watch = Some(self.watch(number));
            }
            self.number = number;
            if known.replace((number, first)) != Some((number, first)) {
                positions.send(number == first);
            } else if is_free == 1 {
                positions.send_free();
            }
            // If the owner of the first place is dead, the next call must come right after its expiry.
            let expires_in = Duration::from_millis(left.unsigned_abs().saturating_add(10));
            let next = sent
                .saturating_add(RENEWAL)
                .min(self.runtime.now().saturating_add(expires_in));
            let mut may_watch_again = true;
            loop {
                let woken = timeout::timeout_at(&self.runtime, next, becomes_first(&mut watch));
                match positions.unless_dropped(woken).await {
                    Some(None) => break,
                    Some(Some(true)) => {
                        (watch, known) = (None, Some((number, number)));
                        positions.send(true);
                    }
                    // The tracking connection may have been replaced.
                    Some(Some(false)) if may_watch_again => {
                        (watch, may_watch_again) = (Some(self.watch(number)), false);
                    }
                    // A waiter that cannot be woken would delay all that are behind it.
                    Some(Some(false)) => return Err(Cause::new(CauseKind::Disconnected)),
                    None => return Ok(()),
                }
            }
        }
    }

    /// Returns how long the place lasts after a call. If the reply to the first call is lost, the number of the place is
    /// unknown, and no call can remove it. So the first call sets the shortest ttl.
    fn ttl(&self) -> Duration {
        place_ttl(if self.number == 0 {
            Duration::ZERO
        } else {
            self.operation_timeout
        })
    }

    fn watch(&self, number: i64) -> Option<Box<dyn KeyWatch>> {
        self.node
            .watch(&format!("{}:{number}:first", self.line).into())
    }

    /// Returns the number of this place, that of the first one, the milliseconds until that one expires, and 1 if this is
    /// the first and the resource is free. After a timeout, `late` has the reply that is still to come.
    async fn call(
        &self,
        action: &str,
        number: i64,
        late: &mut Option<PendingReply>,
    ) -> Result<[i64; 4], Cause> {
        let deadline = self
            .runtime
            .now()
            .saturating_add(reply_timeout(self.operation_timeout));
        let (ttl, number) = (self.ttl().as_millis().to_string(), number.to_string());
        let arguments = [&*ttl, &number, action, &self.resource].map(str::as_bytes);
        let options = SendOptions {
            reply_timeout: self.operation_timeout,
            ..SendOptions::default()
        };
        let request = Request::script(&SCRIPT, &[&self.line], &arguments, deadline, options);
        loop {
            let mut pending = self.node.send_and_wait(&request).boxed();
            let Some(reply) = timeout::timeout_at(&self.runtime, deadline, &mut pending).await
            else {
                *late = Some(pending);
                return Err(Cause::new(CauseKind::Timeout));
            };
            let next = self.runtime.now().saturating_add(OVERLOAD_PAUSE);
            // A burst of other leases can fill the node's room for commands. The call is repeated then, because after a
            // failure the manager would avoid this node for all lines.
            let is_full =
                matches!(&reply, Err(fault) if fault.cause().kind() == CauseKind::Overloaded);
            if !is_full || next >= deadline {
                return parse(reply);
            }
            timeout::sleep_until(&self.runtime, next).await;
        }
    }
}

type PendingReply = BoxFuture<'static, Result<Reply, Fault>>;

fn parse(reply: Result<Reply, Fault>) -> Result<[i64; 4], Cause> {
    match reply.map_err(|fault| fault.cause().clone())? {
        Reply::Array(numbers) => match numbers[..] {
            [
                Reply::Int(number),
                Reply::Int(first),
                Reply::Int(left),
                Reply::Int(is_free),
            ] => Ok([number, first, left, is_free]),
            _ => Err(Cause::new(CauseKind::UnexpectedReply)),
        },
        Reply::Error(error) => Err(error.to_cause()),
        _ => Err(Cause::new(CauseKind::UnexpectedReply)),
    }
}

/// Tells the `count` places behind the first one that they are first too. That lasts for up to two renewals.
pub(crate) async fn wake_line(
    runtime: &impl Runtime,
    node: &Node,
    resource: &str,
    count: u64,
    operation_timeout: Duration,
) {
    static WAKE: Description = Description::new(include_str!("wake.lua"));
    let arguments = [
        place_ttl(operation_timeout).as_millis().to_string(),
        count.min(MOST_WOKEN).to_string(),
    ];
    let (arguments, deadline) = (
        arguments.each_ref().map(String::as_bytes),
        runtime.now().saturating_add(operation_timeout),
    );
    let request = Request::script(
        &WAKE,
        &[&line_key(resource, node.is_cluster())],
        &arguments,
        deadline,
        SendOptions::default(),
    );
    // After a failure, the places become the first one by one.
    let _ = timeout::timeout_at(runtime, deadline, node.send_and_wait(&request)).await;
}

/// Resolves to true when the watched key is set, and to false if the node reports nothing more.
async fn becomes_first(watch: &mut Option<Option<Box<dyn KeyWatch>>>) -> bool {
    // The place is the first already.
    let Some(watch) = watch else {
        return pending().await;
    };
    let Some(watch) = watch else { return false };
    poll_fn(|cx| {
        loop {
            match ready!(watch.poll_state(cx)) {
                KeyState::Free => {}
                // Any change of the key counts as "first", because a read would cost a round trip. If that is wrong, the
                // next renewal corrects it.
                state => return Poll::Ready(state != KeyState::Ended),
            }
        }
    })
    .await
}

/// Returns the name of the line. It begins with the resource, so the same access rules cover it. On a Cluster its tag
/// puts all keys of the line into one slot, which is that of the resource unless that has unusual braces.
fn line_key(resource: &str, is_cluster: bool) -> String {
    if is_cluster
        && resource
            .split_once('{')
            .is_some_and(|(_, rest)| rest.starts_with('}'))
    {
        // If the first braces of a key are empty, a Cluster ignores all later tags. So a tag goes before them.
        return line_key(&resource.replacen('{', "{line}{", 1), true);
    }
    let tag = if resource.contains(['{', '}']) {
        "line"
    } else {
        resource
    };
    format!("{resource}:redlock-line:{{{tag}}}")
}

static SCRIPT: Description = Description::new(include_str!("place.lua"));

/// The pause before the script is offered again to a node that has too many unanswered commands.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(20);

/// How long the reply to a call is awaited after its timeout.
const LONGEST_STALL: Duration = Duration::from_secs(30);

/// Bounds the time for which one call blocks the server.
const MOST_WOKEN: u64 = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_slot(key: &str) -> u16 {
        crate::redis::cluster::hash_slot(key.as_bytes())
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
