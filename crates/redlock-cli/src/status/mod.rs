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
use crate::output::stdout::{escape_json, print};
use crate::runtime::block_on;
use crate::store::{Status, Store, Verdict};

/// Prints the status of each resource once. With `--watch`, repeats that until the reader of the output has gone.
pub(crate) fn run(args: &StatusArgs) -> Result<Code, Failure> {
    let mut store = Store::new(&Target::from_args(&args.nodes)?, args.nodes.query_timeout())?;
    args.resources
        .iter()
        .try_for_each(|resource| key_name::check("--resource", resource))?;
    if let Some(ticket) = &args.ticket {
        return ticket::run(&mut store, args, ticket.as_deref());
    }
    block_on(async move {
        loop {
            let mut statuses = Vec::new();
            for resource in &args.resources {
                statuses.push(store.status(resource).await);
            }
            if print(&format(args, &statuses)) && args.watch {
                tokio::time::sleep(args.interval.max(MIN_INTERVAL)).await;
                continue;
            }
            let with = |verdict: Verdict| {
                statuses
                    .iter()
                    .filter(move |status| status.verdict() == verdict)
            };
            with(Verdict::Free)
                .find_map(|status| key_name::no_pattern(&status.resource))
                .inspect(|it| note(it));
            let Some(unknown) = with(Verdict::Unknown).next() else {
                return Ok(Code::OK);
            };
            store.remedy(&unknown.nodes).into_iter().for_each(note);
            return Ok(Code::UNREACHABLE);
        }
    })
}

fn format(args: &StatusArgs, statuses: &[Status]) -> String {
    let one = |status| {
        let report = Report {
            status,
            full_tokens: args.full,
        };
        match (args.json, args.watch || statuses.len() > 1) {
            (true, true) => escape_json(&format!("{}\n", report.json())),
            (true, false) => escape_json(&format!("{:#}\n", report.json())),
            (false, _) => report.text(),
        }
    };
    let text: String = statuses.iter().map(one).collect();
    match args.watch && !args.json {
        true if io::stdout().is_terminal() => overwrite_screen(&text),
        true => text + "\n",
        false => text,
    }
}

/// Returns a text that is drawn from the upper left corner of the terminal and erases the previous one.
fn overwrite_screen(text: &str) -> String {
    format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}

const MIN_INTERVAL: Duration = Duration::from_millis(50);
