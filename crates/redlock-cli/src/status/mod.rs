//! `redlock status`: shows who holds a resource, at which nodes and for how long.

pub(crate) mod list;
mod render;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

pub(crate) use render::Report;

use crate::args::{StatusArgs, key_name};
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::stderr::note;
use crate::output::stdout::{escape_json, print};
use crate::runtime::block_on;
use crate::store::{Store, Verdict};

/// Prints the status once. With `--watch`, repeats that until the reader of the output has gone.
pub(crate) fn run(args: &StatusArgs) -> Result<Code, Failure> {
    let mut store = Store::new(&Target::from_args(&args.nodes)?, args.nodes.query_timeout())?;
    key_name::check("--resource", &args.resource)?;
    block_on(async move {
        loop {
            let status = store.status(&args.resource).await;
            let report = Report { status: &status, full_tokens: args.full };
            let text = match (args.json, args.watch) {
                (true, true) => escape_json(&format!("{}\n", report.json())),
                (true, false) => escape_json(&format!("{:#}\n", report.json())),
                (false, true) if io::stdout().is_terminal() => overwrite_screen(&report.text()),
                (false, true) => format!("{}\n", report.text()),
                (false, false) => report.text(),
            };
            if print(&text) && args.watch {
                tokio::time::sleep(args.interval.max(MIN_INTERVAL)).await;
                continue;
            }
            let (code, advice) = match status.verdict() {
                Verdict::Unknown => (Code::UNREACHABLE, store.remedy(&status.nodes)),
                Verdict::Free => (Code::OK, key_name::no_pattern(&args.resource)),
                _ => (Code::OK, None),
            };
            advice.into_iter().for_each(note);
            return Ok(code);
        }
    })
}

/// Returns a text that is drawn from the upper left corner of the terminal and erases the previous one.
fn overwrite_screen(text: &str) -> String {
    format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}

const MIN_INTERVAL: Duration = Duration::from_millis(50);
