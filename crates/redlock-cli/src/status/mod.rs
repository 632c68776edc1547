//! `redlock status`: shows who holds a resource, at which nodes and for how long.

pub(crate) mod list;
mod render;
mod ticket;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

pub(crate) use render::Report;

use crate::args::{StatusArgs, key_name};
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::stderr::note;
use crate::output::stdout::{json_indented, json_line, print};
use crate::runtime::block_on;
use crate::store::{Status, Store, Verdict};

/// Prints the status of each resource once. With `--watch`, repeats that until the reader of the
/// output has gone.
pub(crate) fn run(args: &StatusArgs) -> Result<Code, Failure> {
    let mut store = Store::new(&Target::from_args(&args.nodes)?, args.nodes.query_timeout())?;
    for resource in &args.resources {
        key_name::check("--resource", resource)?;
    }

    if let Some(ticket) = &args.ticket {
        return ticket::run(&mut store, args, ticket.as_deref());
    }

    block_on(async move {
        loop {
            let mut statuses = Vec::new();
            for resource in &args.resources {
                statuses.push(store.status_with_eviction(resource).await);
            }

            let is_printed = print(&format(args, &statuses));
            if !is_printed || !args.watch {
                return Ok(conclude(&store, &statuses));
            }
            tokio::time::sleep(args.interval.max(MIN_INTERVAL)).await;
        }
    })
}

/// Prints advice for the last result, and returns the exit code for it.
fn conclude(store: &Store, statuses: &[Status]) -> Code {
    let mut free = statuses.iter().filter(|it| it.verdict() == Verdict::Free);
    if let Some(hint) = free.find_map(|status| key_name::no_pattern(&status.resource)) {
        note(hint);
    }

    let Some(unknown) = statuses.iter().find(|it| it.verdict() == Verdict::Unknown) else {
        return Code::OK;
    };
    if let Some(remedy) = store.remedy(&unknown.nodes) {
        note(&remedy);
    }
    Code::UNREACHABLE
}

/// Formats one round of results. With `--watch`, text replaces the last round on a terminal, and is
/// followed by an empty line elsewhere.
fn format(args: &StatusArgs, statuses: &[Status]) -> String {
    let has_several_objects = args.watch || statuses.len() > 1;
    let one = |status| {
        let report = Report {
            status,
            full_tokens: args.full,
        };
        if !args.json {
            report.text()
        } else if has_several_objects {
            json_line(&report.json())
        } else {
            json_indented(&report.json())
        }
    };
    let text: String = statuses.iter().map(one).collect();

    if args.json || !args.watch {
        text
    } else if io::stdout().is_terminal() {
        overwrite_screen(&text)
    } else {
        text + "\n"
    }
}

/// Returns a text that is drawn from the upper left corner of the terminal and erases the previous
/// one.
fn overwrite_screen(text: &str) -> String {
    format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}

const MIN_INTERVAL: Duration = Duration::from_millis(50);
