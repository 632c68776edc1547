//! Finds all queues of a node, and prints their counts.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use redlock_tokio::claims::Error;

use super::handle::{self, Queue, is_forbidden, is_of_another_type, summary};
use super::render::Summary;
use crate::args::QueueArgs;
use crate::exit::Failure;
use crate::output::stderr::note;
use crate::output::table::table;

/// The queues that were read.
#[derive(Default)]
struct Overview<'a> {
    /// Each queue with its name.
    queues: Vec<(&'a str, Summary)>,
    /// How many queues the user may not read.
    forbidden: usize,
}

/// Prints the counts of all queues. After a failure, prints those that were read, and then fails.
pub(super) async fn print(args: &QueueArgs) -> Result<(), Failure> {
    // The handles of all queues are made from this one, and share its connections. No queue named
    // "any" has to exist.
    let any = Queue::new("any", args)?;
    let mut names = BTreeSet::new();
    let scanned = find_names(&any, &mut names).await;
    let mut overview = Overview::default();
    let read = read_queues(&any, &names, &mut overview).await;
    let result = scanned.and(read);
    let Overview { queues, forbidden } = overview;

    if args.json {
        let lines = queues.iter().map(|(name, summary)| summary.json(name));
        handle::print(&lines.collect::<String>())?;
    } else if !queues.is_empty() {
        let mut rows = vec![Summary::HEADER.map(str::to_owned)];
        rows.extend(queues.iter().map(|(name, summary)| summary.row(name)));
        handle::print(&table(&rows))?;
    } else if result.is_ok() && forbidden == 0 {
        note("no queue was found");
    }

    for (name, summary) in &queues {
        if let Some(warning) = summary.warning(name) {
            note(&warning);
        }
        if !args.json
            && let Some(suspects) = summary.suspects()
        {
            note(&format!("the queue {name:?} has {suspects}"));
        }
    }
    if forbidden > 0 {
        note(&format!(
            "queues that the user may not read are left out: {forbidden}"
        ));
    }
    result
}

/// Adds the queues that a scan has found to `overview`, in the order of their names, until the node
/// fails.
async fn read_queues<'a>(
    any: &Queue<'_>,
    names: &'a BTreeSet<String>,
    overview: &mut Overview<'a>,
) -> Result<(), Failure> {
    let read = async |name: &str| summary(&any.claims.with_name(name)?).await;
    let mut summaries = stream::iter(names)
        .map(async |name| (name, read(name).await))
        .buffered(AT_ONCE);

    while let Some((name, summary)) = summaries.next().await {
        match summary {
            Ok(Some(summary)) => overview.queues.push((name, summary)),
            // A key of the application may have a name like that of a queue.
            Ok(None) | Err(Error::InvalidName { .. }) => {}
            Err(error) if is_of_another_type(&error) => {}
            Err(error) if is_forbidden(&error) => overview.forbidden += 1,
            Err(error) => return Err(any.failure(INCOMPLETE, error)),
        }
    }
    Ok(())
}

/// Scans the node for keys whose names are like those of a queue, and adds these queues to `names`.
/// Fails if the search is not complete.
async fn find_names(any: &Queue<'_>, names: &mut BTreeSet<String>) -> Result<(), Failure> {
    let no_prefix = "";

    // A queue has one node.
    for node in &any.store.nodes {
        let found = async |_: &_, keys: &[&str]| {
            let queues = keys.iter().filter_map(|key| name_of(key));
            names.extend(queues.map(str::to_owned));
            let wants_more = true;
            Ok(wants_more)
        };
        let reply = match node.redis() {
            Ok(redis) => redis.scan_names(no_prefix, PATTERN, found).await,
            Err(cause) => Err(cause),
        };
        reply.map_err(|cause| any.node_failure(INCOMPLETE, node, cause))?;
    }
    Ok(())
}

/// Returns the name of the queue that would have this key. Either key of a queue may have been
/// evicted.
fn name_of(key: &str) -> Option<&str> {
    let prefix = key
        .strip_suffix(":items")
        .or_else(|| key.strip_suffix(":added"))?;
    let tag = prefix
        .strip_prefix('{')
        .and_then(|rest| rest.strip_suffix('}'));

    // A queue puts braces around its name, unless the name has a hash tag of its own.
    match tag {
        Some(tag) if !tag.contains(['{', '}']) => Some(tag),
        _ => Some(prefix),
    }
}

/// Matches the keys that have a tag and end with `:items` or `:added`, and few others.
const PATTERN: &str = "*}*:[ia][td][ed][me][sd]";

/// How many queues are read at the same time.
const AT_ONCE: usize = 32;

const INCOMPLETE: &str = "the list is not complete";
