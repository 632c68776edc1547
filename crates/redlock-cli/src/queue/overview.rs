//! Finds all queues of a node, and prints their counts.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use redlock_tokio::claims::Error;

use super::handle::{self, Queue, is_forbidden, is_of_another_type, summary};
use super::render::Summary;
use crate::args::NodeArgs;
use crate::exit::Failure;
use crate::output::stderr::note;
use crate::output::table::table;
use crate::store::NodeReply;

pub(super) async fn print(nodes: &NodeArgs, json: bool) -> Result<(), Failure> {
    // It only lends its connections, so its name does not matter.
    let any = Queue::new("any", nodes)?;
    let (names, mut result) = find_names(&any).await;
    let read = async |name| {
        (
            name,
            async { summary(&any.claims.with_name(name)?).await }.await,
        )
    };
    let mut summaries = stream::iter(names.iter().map(String::as_str))
        .map(read)
        .buffered(AT_ONCE);
    let (mut found, mut forbidden) = (Vec::new(), 0);
    while let Some((name, summary)) = summaries.next().await {
        match summary {
            Ok(summary) => found.extend(summary.map(|summary| (name, summary))),
            // A key of the application may have a name like that of a queue.
            Err(Error::InvalidName { .. }) => {}
            Err(error) if is_of_another_type(&error) => {}
            Err(error) if is_forbidden(&error) => forbidden += 1,
            Err(error) => {
                result = result.and_then(|()| Err(any.failure(INCOMPLETE, error)));
                break;
            }
        }
    }
    if json {
        handle::print(
            &found
                .iter()
                .map(|(name, summary)| summary.json(name))
                .collect::<String>(),
        )?;
    } else if !found.is_empty() {
        let rows = found.iter().map(|(name, summary)| summary.row(name));
        handle::print(&table(&Vec::from_iter(
            [Summary::HEADER.map(str::to_owned)].into_iter().chain(rows),
        )))?;
    } else if result.is_ok() && forbidden == 0 {
        note("no queue was found");
    }
    found
        .iter()
        .filter_map(|(name, summary)| summary.warning(name))
        .for_each(|warning| note(&warning));
    if forbidden > 0 {
        note(&format!(
            "queues that the user may not read are left out: {forbidden}"
        ));
    }
    result
}

/// Returns the names that keys on the node suggest, and whether the search was complete.
async fn find_names(any: &Queue<'_>) -> (BTreeSet<String>, Result<(), Failure>) {
    let (mut names, mut replies) = (BTreeSet::new(), Vec::new());
    for node in &any.store.nodes {
        let scan = async {
            let found = async |_: &_, keys: &[&str]| {
                names.extend(
                    keys.iter()
                        .filter_map(|key| name_of(key))
                        .map(str::to_owned),
                );
                Ok(true)
            };
            node.redis()?
                .scan_names("", PATTERN, any.store.timeout, found)
                .await
        };
        replies.push(NodeReply {
            node: node.name().to_owned(),
            reply: scan.await,
        });
    }
    let is_complete = replies.iter().all(|node| node.reply.is_ok());
    (
        names,
        if is_complete {
            Ok(())
        } else {
            Err(any.store.failure(INCOMPLETE, &replies))
        },
    )
}

/// Returns the name of the queue that would have this key. Either key of a queue may have been evicted.
fn name_of(key: &str) -> Option<&str> {
    let prefix = key
        .strip_suffix(":items")
        .or_else(|| key.strip_suffix(":added"))?;
    let tag = prefix
        .strip_prefix('{')
        .and_then(|rest| rest.strip_suffix('}'));
    Some(
        tag.filter(|tag| !tag.contains(['{', '}']))
            .unwrap_or(prefix),
    )
}

/// Matches the keys that have a tag and end with `:items` or `:added`, and few others.
const PATTERN: &str = "*}*:[ia][td][ed][me][sd]";

/// How many queues are read at the same time.
const AT_ONCE: usize = 32;

const INCOMPLETE: &str = "the list is not complete";
