//! `redlock release --force`: takes a lease away from its holder.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};
use std::time::Duration;

use redlock_tokio::printable;

use crate::args::ReleaseArgs;
use crate::call::{NodeReply, call_each};
use crate::exit::{Code, Failure};
use crate::nodes::{self, NodeConfig};
use crate::output::stdout::print;
use crate::runtime::block_on;
use crate::status::{NodeQuery, Verdict, describe_expiry, describe_holder};

/// Finds the holder, asks on a terminal, and deletes the keys that have the holder's token.
pub(crate) fn run(args: &ReleaseArgs) -> Result<Code, Failure> {
    let nodes = nodes::from_args(&args.nodes)?;
    // Rejects a wrong number of nodes, and a node given twice.
    nodes::manager(&nodes, redlock_tokio::Config::default())?;
    if args.resource.is_empty() {
        return Err(Failure::usage("--resource is empty: name a key"));
    }
    let limit = args.nodes.timeout.unwrap_or(TIMEOUT);
    let resource = printable(&args.resource);
    let statuses = block_on(async { Ok(NodeQuery::new(&nodes, limit).run(&args.resource).await) })?;
    let verdict = Verdict::from_statuses(&statuses);
    let Verdict::Held { token: Some(token), expires_in: Some(left), .. } = &verdict else {
        let (code, reason) = match verdict {
            Verdict::Free => (Code::OK, "is free"),
            Verdict::Split => {
                (Code::UNCHANGED, "is held by no client. Keys of failed attempts expire by themselves")
            }
            Verdict::Held { .. } => (Code::UNCHANGED, "is no lock of redlock: delete the key yourself"),
            Verdict::Unknown => {
                let failed =
                    statuses.iter().filter_map(|node| Some((&*node.node, &**node.key.as_ref().err()?)));
                return Err(too_few_replies(&format!("{} was not released", args.resource), failed));
            }
        };
        print(&format!("{resource} {reason}\n"));
        return Ok(code);
    };
    let (holder, expiry) = (describe_holder(Some(token)), describe_expiry(Some(*left)));
    if io::stdin().is_terminal() && !confirm(&format!("{resource} is locked by {holder} ({expiry}).")) {
        print("nothing was changed\n");
        return Ok(Code::UNCHANGED);
    }
    let deleted = delete(&nodes, limit, &args.resource, token)?;
    let place =
        if nodes.len() == 1 { String::new() } else { format!(" at {deleted} of {} nodes", nodes.len()) };
    print(&format!("{resource} is released: {holder} had it{place}\n"));
    Ok(Code::OK)
}

/// Asks whether to go on. Returns false if there is no answer.
fn confirm(holder: &str) -> bool {
    print(&format!(
        "{holder}\nIf the holder still runs, it goes on until its next renewal, while another client may begin.\n\
         Release it? [y/N] "
    ));
    let _ = io::stdout().flush();
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Deletes the key where it has this token, and returns at how many nodes. Fails unless a majority is free of it.
fn delete(nodes: &[NodeConfig], limit: Duration, resource: &str, token: &str) -> Result<usize, Failure> {
    let mut command = redis::cmd("EVAL");
    command.arg(COMPARE_AND_DELETE).arg(1).arg(resource).arg(token);
    let replies: Vec<NodeReply<usize>> = block_on(async { Ok(call_each(nodes, limit, &command).await) })?;
    if replies.iter().filter(|node| node.reply.is_ok()).count() > nodes.len() / 2 {
        return Ok(replies.iter().filter_map(|node| node.reply.as_ref().ok()).sum());
    }
    let failed = replies.iter().filter_map(|node| Some((&*node.node, &**node.reply.as_ref().err()?)));
    Err(too_few_replies(&format!("{resource} is not known to be released"), failed))
}

/// Creates the error for too few replies. `failed` has the nodes without a reply, and the reasons.
fn too_few_replies<'a>(outcome: &str, failed: impl Iterator<Item = (&'a str, &'a str)>) -> Failure {
    let reasons: Vec<String> = failed.map(|(node, reason)| format!("Redis at {node}: {reason}")).collect();
    Failure::new(Code::UNREACHABLE, format!("{outcome}: {}", reasons.join("; ")))
}

const COMPARE_AND_DELETE: &str = "\
if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
return 0
";

/// How long to wait for a node's reply by default.
const TIMEOUT: Duration = Duration::from_secs(1);
