//! `redlock release`: ends the lease of a ticket, or with `--force` takes a lease away from its holder.

use std::env;
use std::io::{self, BufRead as _, IsTerminal as _};

use redlock_tokio::{Ticket, printable};

use crate::args::{ReleaseArgs, key_name, pasted};
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::holder;
use crate::output::stderr::note;
use crate::output::stdout::print;
use crate::runtime::block_on;
use crate::status::Report;
use crate::store::{NodeReply, Status, Store, Value, Verdict, count_replies};

/// Reads the key, and deletes it where it still has the value that was read.
pub(crate) fn run(args: &ReleaseArgs) -> Result<Code, Failure> {
    let ticket = if args.force { None } else { Some(ticket(args)?) };
    let mut store = Store::new(&Target::from_args(&args.nodes)?, args.nodes.query_timeout())?;
    key_name::check("--resource", &args.resource)?;
    block_on(async {
        match ticket {
            Some(ticket) => {
                with_ticket(&mut store, &args.resource, &ticket).await?;
                print(&format!("{} is released\n", printable(&args.resource)));
                Ok(Code::OK)
            }
            None => by_force(&mut store, args).await,
        }
    })
}

/// Returns the ticket of `--token`, or that of the environment.
fn ticket(args: &ReleaseArgs) -> Result<Ticket, Failure> {
    let (place, text) = match (&args.token, env::var_os(TICKET)) {
        (Some(text), _) => ("--token", text.clone()),
        (None, Some(text)) => (TICKET, text.to_string_lossy().into_owned()),
        (None, None) => {
            return Err(Failure::usage(format!(
                "give the ticket of redlock acquire with --token or in {TICKET}, or --force to take the lease away \
                 from any holder"
            )));
        }
    };
    pasted::trim_stored(&text).parse().map_err(|error| {
        Failure::usage(if pasted::is_quoted(&text) {
            format!("{place} has quotation marks around the ticket: leave them out")
        } else if pasted::is_placeholder(&text) {
            format!("{place} has a variable that was not replaced")
        } else {
            format!("{place}: {error}; give what redlock acquire has printed")
        })
    })
}

/// Ends the lease of a ticket. Fails if it had ended before.
pub(crate) async fn with_ticket(store: &mut Store, resource: &str, ticket: &Ticket) -> Result<(), Failure> {
    let (status, token) = (store.status(resource).await, ticket.token().to_hex());
    if let Err(failure) = require_majority(store, &status) {
        // A user without scripts needs no `GET` to acquire. Without a label, the value of its key is the token.
        let is_denied =
            |node: &NodeReply<_>| node.reply.as_ref().is_err_and(|cause| cause.code() == Some("NOPERM"));
        let is_released = status.nodes.iter().any(is_denied)
            && matches!(delete(store, resource, &Value::Bytes(token.as_str().into())).await, Ok(Some(_)));
        return if is_released { Ok(()) } else { Err(failure) };
    }
    if let Some(key) = status.keys().find(|key| key.value.token() == Some(token.as_str()))
        && delete(store, resource, &key.value).await?.is_some()
    {
        return Ok(());
    }
    let state = sentence(&store.status(resource).await);
    Err(Failure::new(
        Code::LOST,
        format!("the lease of this ticket had ended before, or is on another resource: {state}"),
    ))
}

async fn by_force(store: &mut Store, args: &ReleaseArgs) -> Result<Code, Failure> {
    let (status, resource) = (store.status(&args.resource).await, printable(&args.resource));
    require_majority(store, &status)?;
    let Some(key) = status.likely_holder() else { return without_release(store, &status) };
    let refusal = match key.value {
        Value::OtherType => {
            Some("is no lock of redlock, and no string: if it is a lock, delete the key yourself")
        }
        _ if key.is_lease() || args.foreign => None,
        _ => Some(
            "is no lock of redlock, and may be data of an application: look at it with redlock status --full, and if \
             it is a lock of another library, add --foreign",
        ),
    };
    if let Some(refusal) = refusal {
        print(&format!("{resource} {refusal}\n"));
        return Ok(Code::UNCHANGED);
    }
    if io::stdin().is_terminal() && !confirm(&sentence(&status)) {
        print("nothing was changed\n");
        return Ok(Code::UNCHANGED);
    }
    let deleted = delete(store, &args.resource, &key.value).await?;
    let after = store.status(&args.resource).await;
    // A holder that repairs its keys can have set them again.
    let is_back = after.likely_holder().is_some_and(|holder| holder.value == key.value);
    let Some(deleted) = deleted.filter(|_| !is_back) else { return without_release(store, &after) };
    let of = store.nodes.len();
    let place = if of == 1 { String::new() } else { format!(" at {deleted} of {of} nodes") };
    print(&format!("{resource} is released: {} had it{place}\n", holder::name(&key.value, false)));
    if let Verdict::Held { key, .. } = after.verdict() {
        print(&format!("the next holder is {}\n", holder::describe(&key)));
    }
    Ok(Code::OK)
}

/// Reports the state of a resource from which no lease was taken.
fn without_release(store: &Store, status: &Status) -> Result<Code, Failure> {
    let (code, rest) = match status.verdict() {
        Verdict::Free => {
            key_name::no_pattern(&status.resource).into_iter().for_each(note);
            (Code::OK, "")
        }
        Verdict::Split => (Code::UNCHANGED, ". Keys of failed attempts expire by themselves"),
        Verdict::Held { .. } => (Code::UNCHANGED, ". Its key was written meanwhile, and is left alone"),
        Verdict::Unknown => {
            return Err(
                store.failure(&format!("the holder of {} is not known", status.resource), &status.nodes)
            );
        }
    };
    print(&format!("{}{rest}\n", sentence(status)));
    Ok(code)
}

/// Fails unless a majority has replied.
fn require_majority(store: &Store, status: &Status) -> Result<(), Failure> {
    if count_replies(&status.nodes) < store.majority() {
        return Err(store.failure(&format!("{} was not released", status.resource), &status.nodes));
    }
    Ok(())
}

/// Deletes the key where it has this value, and returns at how many nodes. Returns `None` if the replies show that no
/// majority had it. Fails unless a majority is free of it.
async fn delete(store: &mut Store, resource: &str, value: &Value) -> Result<Option<usize>, Failure> {
    let Some(value) = value.bytes() else { return Ok(None) };
    let replies = store.delete(resource, value).await;
    if count_replies(&replies) < store.majority() {
        return Err(store.failure(&format!("{resource} is not known to be released"), &replies));
    }
    let count = |had: bool| replies.iter().filter(|node| node.reply == Ok(had)).count();
    Ok((count(false) < store.majority()).then(|| count(true)))
}

fn sentence(status: &Status) -> String {
    Report { status, full_tokens: false }.sentence()
}

/// Asks whether to go on. Returns false if there is no answer.
fn confirm(state: &str) -> bool {
    let question = format!(
        "{state}.\nIf the holder still runs, it goes on until its next renewal, while another client may begin.\n\
         Release it? [y/N] "
    );
    if io::stdout().is_terminal() {
        print(&question);
    } else {
        eprint!("{question}");
    }
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// The environment variable with the ticket.
const TICKET: &str = "REDLOCK_TICKET";
