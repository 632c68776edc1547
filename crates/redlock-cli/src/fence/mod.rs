//! `redlock fence`: shows the fencing counters of the nodes, and raises those that are behind.

mod counters;
mod render;

use counters::NodeCounter;

use crate::args::{FenceArgs, MAX_COUNTER, key_name};
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::stderr::note;
use crate::output::stdout::{json_indented, print};
use crate::runtime::block_on;
use crate::store::{Store, count_replies};

/// Prints the counter of each node. With `--raise`, first raises all counters to the largest, or to
/// `--to`.
pub(crate) fn run(args: &FenceArgs) -> Result<Code, Failure> {
    let target = Target::from_args(&args.nodes)?;
    if !target.is_redis() {
        return Err(Failure::usage(
            "etcd has no counters: its fencing tokens are revisions of the cluster",
        ));
    }
    key_name::check("--key", &args.key)?;

    let mut store = Store::new(&target, args.nodes.query_timeout())?;
    if args.raise && args.to.is_none() && store.nodes.len() == 1 {
        return Err(Failure::usage(
            "--raise needs other nodes to compare with: name all of them, or give --to NUMBER",
        ));
    }

    let counters = block_on(async {
        let before = counters::read(&mut store, &args.key).await;
        if !args.raise {
            return Ok(before);
        }

        refuse_queue(&mut store, &args.key, &before).await?;

        match args.to {
            Some(number) => Ok(counters::raise_to(&mut store, &args.key, number).await),
            None => raise_to_largest(&mut store, &args.key, &before).await,
        }
    })?;

    let text = if args.json {
        json_indented(&render::json(&args.key, &counters))
    } else {
        render::text(&counters)
    };
    print(&text);

    // A majority is enough to show the largest counter. A raise is complete only at all nodes,
    // because the one that has failed may be the one that is behind.
    let needed = if args.raise {
        counters.len()
    } else {
        store.majority()
    };
    if count_replies(&counters) >= needed {
        return Ok(Code::OK);
    }

    if let Some(remedy) = store.remedy(&counters) {
        note(&remedy);
    }
    Ok(Code::UNREACHABLE)
}

/// Raises all counters to the largest one, and returns what they are then.
async fn raise_to_largest(
    store: &mut Store,
    key: &str,
    before: &[NodeCounter],
) -> Result<Vec<NodeCounter>, Failure> {
    let largest = largest_of_a_majority(store, before)?;
    let raised = counters::raise_to(store, key, largest).await;

    // A node that could not be read may have replied to the raise. After a change of the nodes, it
    // can be the only one that has the last token.
    let was_any_unread = count_replies(before) < before.len();
    let have_all_replied = count_replies(&raised) == raised.len();
    if !was_any_unread || !have_all_replied {
        return Ok(raised);
    }

    let largest = largest_of_a_majority(store, &raised)?;
    Ok(counters::raise_to(store, key, largest).await)
}

/// Fails if `key` is the name of a queue, whose claims do not read a counter with that key. If such
/// a counter exists, locks may use it, so this only prints a note.
async fn refuse_queue(store: &mut Store, key: &str, before: &[NodeCounter]) -> Result<(), Failure> {
    // A queue has one node.
    let [
        NodeCounter {
            reply: Ok(counter), ..
        },
    ] = before
    else {
        return Ok(());
    };
    if !counters::is_queue(store, key).await {
        return Ok(());
    }

    let message = format!(
        "{key:?} is the name of a queue, whose fencing tokens this command does not raise: they \
         follow the clock, unless its workers turn fencing_by_clock off"
    );
    if counter.is_none() {
        return Err(Failure::new(
            Code::UNCHANGED,
            format!("{message}. Nothing was changed"),
        ));
    }
    note(&message);
    Ok(())
}

/// Returns the largest counter, if a majority of all nodes has one. A smaller number of nodes may
/// not have taken part in the last acquisition, so none of their counters may be large enough.
fn largest_of_a_majority(store: &Store, nodes: &[NodeCounter]) -> Result<u64, Failure> {
    let mut counters = Vec::new();
    for node in nodes {
        if let Ok(Some(counter)) = node.reply {
            counters.push((counter, &node.node));
        }
    }

    let found = counters.len();
    let failed = nodes.len() - count_replies(nodes);
    let largest = if found >= store.majority() {
        counters.into_iter().max()
    } else {
        None
    };

    match largest {
        // Counters end at twice `MAX_COUNTER` and are never lowered, so a larger one is not spread.
        Some((largest @ ..=MAX_COUNTER, _)) => Ok(largest),
        Some((largest, node)) => Err(Failure::new(
            Code::UNCHANGED,
            format!(
                "the counter at {node} is {largest}, above 2^52: on all nodes it could block \
                 leases permanently. Nothing was changed. The key may be another program's \
                 data. If it is your counter, and no lease has had such a token, delete it there. \
                 If a lease has had one, copy it with SET"
            ),
        )),
        // The nodes that have failed may have the counters that are missing for a majority.
        None if found + failed >= store.majority() => Err(store.failure(
            "nothing was changed, because too few counters can be read",
            nodes,
        )),
        None => Err(Failure::new(
            Code::UNREACHABLE,
            format!(
                "only {found} of {} nodes have this counter: a majority must have it, so that \
                 its largest number is known. Nothing was changed. If you know the highest token, \
                 give it with --to",
                nodes.len()
            ),
        )),
    }
}
