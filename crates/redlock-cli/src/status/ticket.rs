//! `redlock status --ticket`: says whether the lease of a ticket still holds.
//!
//! A *ticket* is what `redlock acquire` prints, so that later commands can refer to its lease.

use std::time::Duration;

use redlock_tokio::Ticket;
use serde_json::json;
use tokio::time::Instant;

use super::render::Report;
use crate::args::StatusArgs;
use crate::exit::{Code, Failure};
use crate::output::stderr::note;
use crate::output::stdout::{json_indented, print};
use crate::runtime::block_on;
use crate::store::{Status, Store, count_replies};
use crate::ticket;

/// Prints whether the lease of the ticket holds, and returns the exit code for that. `option` is
/// the value of `--ticket`.
pub(super) fn run(
    store: &mut Store,
    args: &StatusArgs,
    option: Option<&str>,
) -> Result<Code, Failure> {
    let [resource] = &args.resources[..] else {
        return Err(Failure::usage(
            "a ticket is for one resource: give --resource once",
        ));
    };
    let missing = || {
        Failure::usage(format!(
            "--ticket has no value, and {} is not set",
            ticket::VARIABLE
        ))
    };
    let ticket = ticket::read(option)?.ok_or_else(missing)?;

    let (status, taken) = block_on(async {
        let started = Instant::now();
        Ok((
            store.status_with_eviction(resource).await,
            started.elapsed(),
        ))
    })?;

    let holds = holds(&ticket, &status, taken);
    let (code, answer) = match holds {
        Some(true) => (Code::OK, "the lease of this ticket holds"),
        Some(false) => (
            Code::LOST,
            "the lease of this ticket has ended, or is on another resource",
        ),
        None => (
            Code::UNREACHABLE,
            "it is not known whether the lease of this ticket holds",
        ),
    };

    let report = Report {
        status: &status,
        full_tokens: args.full,
    };
    if args.json {
        let mut object = report.json();
        object["ticket_holds"] = json!(holds);
        print(&json_indented(&object));
    } else {
        print(&format!("{}{answer}\n", report.text()));
    }

    if holds.is_none()
        && let Some(remedy) = store.remedy(&status.nodes)
    {
        note(&remedy);
    }
    Ok(code)
}

/// Returns whether a majority has the key of the ticket, or `None` if that depends on the nodes
/// that have failed.
///
/// The query has `taken` this long, so a key with less time left may have expired while it waited
/// for a slower node.
fn holds(ticket: &Ticket, status: &Status, taken: Duration) -> Option<bool> {
    let lasting = status
        .keys()
        .filter(|key| key.expiry.left().is_none_or(|left| left > taken));
    let copies = lasting
        .filter(|key| ticket::owns(ticket, &key.value))
        .count();
    let failed = status.nodes.len() - count_replies(&status.nodes);
    let half = status.nodes.len() / 2;

    if copies > half {
        Some(true)
    } else if copies + failed > half {
        None
    } else {
        Some(false)
    }
}

#[cfg(test)]
mod tests {
    use redlock_tokio::{Cause, CauseKind};

    use super::*;
    use crate::store::{Expiry, Key, NodeReply, Value};

    /// `a` is the key of the ticket, `e` the same near its end, `b` another, `-` no key, `!` no
    /// reply.
    #[test]
    fn a_lease_holds_only_with_a_majority_that_outlasts_the_query() {
        let key = |digit: u8, seconds| {
            Some(Key {
                value: Value::Bytes(vec![digit; 40]),
                expiry: Expiry::In(Duration::from_secs(seconds)),
            })
        };
        let node = |letter| NodeReply {
            node: String::new(),
            reply: match letter {
                b'-' => Ok(None),
                b'!' => Err(Cause::new(CauseKind::Timeout)),
                b'e' => Ok(key(b'a', 1)),
                _ => Ok(key(letter, 60)),
            },
        };
        let ticket = format!("ticket-{}", "a".repeat(40)).parse().unwrap();
        for (expected, all) in [
            (Some(true), "a aa! aab"),
            (Some(false), "b - e a-- ae- bb! b-!"),
            (None, "! a-! ae! b!!"),
        ] {
            for nodes in all.split(' ') {
                let status = Status {
                    resource: String::new(),
                    nodes: nodes.bytes().map(node).collect(),
                    evicting: Vec::new(),
                };
                assert_eq!(
                    holds(&ticket, &status, Duration::from_secs(2)),
                    expected,
                    "{nodes}"
                );
            }
        }
    }
}
