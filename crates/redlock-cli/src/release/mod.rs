//! `redlock release`: ends the lease of a ticket, or with `--force` takes a lease away from its
//! holder.
//!
//! A *ticket* is the text that `redlock acquire` prints. It has the token of its lease.

mod retry;

use std::io::{self, BufRead as _, IsTerminal as _};

use redlock_tokio::{Ticket, printable};

pub(crate) use self::retry::Retry;
use crate::args::{ReleaseArgs, key_name};
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::holder;
use crate::output::stderr::note;
use crate::output::stdout::print;
use crate::runtime::block_on;
use crate::status::Report;
use crate::store::{Key, Status, Store, Value, Verdict, count_replies};
use crate::ticket;

/// Reads the key, and deletes it where it still has the value that was read.
pub(crate) fn run(args: &ReleaseArgs) -> Result<Code, Failure> {
    let ticket = if args.force {
        None
    } else {
        Some(require_ticket(args)?)
    };
    let mut store = Store::new(&Target::from_args(&args.nodes)?, args.nodes.query_timeout())?;
    key_name::check("--resource", &args.resource)?;

    block_on(async {
        let retry = &mut Retry::new(args.wait, args.retry_delay);
        match ticket {
            Some(ticket) => {
                with_ticket(&mut store, retry, &args.resource, &ticket).await?;
                print(&format!("{} is released\n", printable(&args.resource)));
                Ok(Code::OK)
            }
            None => by_force(&mut store, retry, args).await,
        }
    })
}

fn require_ticket(args: &ReleaseArgs) -> Result<Ticket, Failure> {
    ticket::read(args.ticket.as_deref())?.ok_or_else(|| {
        Failure::usage(format!(
            "give the ticket of redlock acquire with --ticket or in {}, or --force to take the \
             lease away from any holder",
            ticket::VARIABLE
        ))
    })
}

/// Ends the lease of a ticket. Fails if it had ended before.
pub(crate) async fn with_ticket(
    store: &mut Store,
    retry: &mut Retry,
    resource: &str,
    ticket: &Ticket,
) -> Result<(), Failure> {
    let status = read(store, retry, resource).await;
    if let Err(failure) = require_majority(store, &status) {
        // The Redis user may have the permissions to acquire and release, but not that for `GET`.
        // Then guess the value: without a label it is the token alone. A wrong guess deletes
        // nothing.
        if status.nodes.iter().any(retry::is_denied) {
            let token = Value::Bytes(ticket.token().to_hex().as_bytes().into());
            if let Ok(Some(_)) = delete(store, retry, &status, &token).await {
                return Ok(());
            }
        }
        return Err(failure);
    }

    if let Some(key) = status.keys().find(|key| ticket::owns(ticket, &key.value)) {
        let deleted = delete(store, retry, &status, &key.value).await?;
        if deleted.is_some() {
            return Ok(());
        }
    }

    // No majority had the key of this ticket. Read again, to say who has the resource now.
    let state = sentence(&store.status(resource).await);
    Err(Failure::new(
        Code::LOST,
        format!("the lease of this ticket had ended before, or is on another resource: {state}"),
    ))
}

/// Takes the lease away from its present holder, after a question on a terminal. The lease of a
/// later holder is left alone.
async fn by_force(
    store: &mut Store,
    retry: &mut Retry,
    args: &ReleaseArgs,
) -> Result<Code, Failure> {
    let resource = printable(&args.resource);
    let status = read(store, retry, &args.resource).await;
    require_majority(store, &status)?;
    let Some(key) = status.likely_holder() else {
        return without_release(store, &status);
    };

    if let Some(refusal) = refusal(&key, args) {
        print(&format!("{resource} {refusal}\n"));
        return Ok(Code::UNCHANGED);
    }

    if io::stdin().is_terminal() && !confirm(&sentence(&status)) {
        print("nothing was changed\n");
        return Ok(Code::UNCHANGED);
    }

    let deleted = delete(store, retry, &status, &key.value).await?;
    let after = read(store, retry, &args.resource).await;
    // A running holder recreates its key at nodes that have lost it, and so can undo the delete.
    let is_back = after
        .likely_holder()
        .is_some_and(|holder| holder.value == key.value);
    let deleted = match deleted {
        Some(deleted) if !is_back => deleted,
        // The lease had ended before the delete, or it is back.
        _ => return without_release(store, &after),
    };

    let full_token = false;
    let of = store.nodes.len();
    let place = if of == 1 {
        String::new()
    } else {
        format!(" at {deleted} of {of} nodes")
    };
    print(&format!(
        "{resource} is released: {} had it{place}\n",
        holder::name(&key.value, full_token)
    ));
    if let Verdict::Held { key, .. } = after.verdict() {
        print(&format!("the next holder is {}\n", holder::describe(&key)));
    }
    Ok(Code::OK)
}

/// Returns why `--force` does not delete this key, if it may be something other than a lock.
fn refusal(key: &Key, args: &ReleaseArgs) -> Option<&'static str> {
    match key.value {
        Value::OtherType => Some(
            "is not a lock of redlock, and not a string: if it is a lock, delete the key yourself",
        ),
        _ if key.is_lease() || args.foreign => None,
        _ => Some(
            "is not a lock of redlock, and may be data of an application: look at it with \
             redlock status --full, and if it is a lock of another library, add --foreign",
        ),
    }
}

/// Reports the state of a resource of which `--force` has released no lease. That is a success only
/// if the resource is free.
fn without_release(store: &Store, status: &Status) -> Result<Code, Failure> {
    let (code, rest) = match status.verdict() {
        Verdict::Free => {
            // A name with `*` may be free only because the user has meant it as a pattern.
            if let Some(hint) = key_name::no_pattern(&status.resource) {
                note(hint);
            }
            (Code::OK, "")
        }
        Verdict::Split => (
            Code::UNCHANGED,
            ". Keys of failed attempts expire by themselves",
        ),
        Verdict::Held { .. } => (
            Code::UNCHANGED,
            ". Its key was written meanwhile, and is left alone",
        ),
        Verdict::Unknown => {
            return Err(store.failure(
                &format!("the holder of {} is not known", status.resource),
                &status.nodes,
            ));
        }
    };

    print(&format!("{}{rest}\n", sentence(status)));
    Ok(code)
}

/// Fails unless a majority has replied.
fn require_majority(store: &Store, status: &Status) -> Result<(), Failure> {
    if count_replies(&status.nodes) < store.majority() {
        return Err(store.failure(
            &format!("{} was not released", status.resource),
            &status.nodes,
        ));
    }
    Ok(())
}

/// Reads the key, again and again while `retry` allows that and too few nodes reply.
async fn read(store: &mut Store, retry: &mut Retry, resource: &str) -> Status {
    loop {
        let status = store.status(resource).await;
        if !retry.pause(store, resource, &status.nodes).await {
            return status;
        }
    }
}

/// Deletes the key of `status` where it has this value, and returns at how many nodes.
///
/// Returns `None` if a majority did not have the value, so that there was no lease to end. Fails if
/// no majority has replied when `retry` gives up.
async fn delete(
    store: &mut Store,
    retry: &mut Retry,
    status: &Status,
    value: &Value,
) -> Result<Option<usize>, Failure> {
    let resource = &status.resource;
    let Some(bytes) = value.bytes() else {
        return Ok(None);
    };

    // Each reply says whether the node had the value. The first reply of a node counts, because a
    // repeated delete finds nothing.
    let mut replies = store.delete(resource, bytes).await;
    while retry.pause(store, resource, &replies).await {
        let again = store.delete(resource, bytes).await;
        for (index, again) in again.into_iter().enumerate() {
            if replies[index].reply.is_ok() {
                continue;
            }

            // The earlier delete got no reply, but may have been executed. So if the node had the
            // key when `status` was read, "not there" counts as deleted.
            let before = &status.nodes[index].reply;
            let had_it = matches!(before, Ok(Some(key)) if key.value == *value);
            replies[index].reply = again.reply.map(|deleted| deleted || had_it);
        }
    }

    if count_replies(&replies) < store.majority() {
        return Err(store.failure(&format!("{resource} is not known to be released"), &replies));
    }

    let deleted = replies.iter().filter(|node| node.reply == Ok(true)).count();
    let absent = count_replies(&replies) - deleted;
    if absent >= store.majority() {
        return Ok(None);
    }
    Ok(Some(deleted))
}

fn sentence(status: &Status) -> String {
    Report::with_short_tokens(status).sentence()
}

/// Asks whether to go on. Returns false if there is no answer.
fn confirm(state: &str) -> bool {
    let question = format!(
        "{state}.\nIf the holder still runs, it goes on until its next renewal, while another \
         client may begin.\nRelease it? [y/N] "
    );
    // If standard output is redirected, the user would not see the question there.
    if io::stdout().is_terminal() {
        print(&question);
    } else {
        eprint!("{question}");
    }

    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
