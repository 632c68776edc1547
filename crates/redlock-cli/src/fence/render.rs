//! Formats fencing counters as text and as JSON.

use serde_json::{Value, json};

use super::counters::NodeCounter;
use crate::output::table::table;
use crate::store::reason;

/// Formats one line for each node.
pub(super) fn text(counters: &[NodeCounter]) -> String {
    let row = |node: &NodeCounter| {
        let counter = match &node.reply {
            Ok(Some(number)) => number.to_string(),
            Ok(None) => "none".to_owned(),
            Err(cause) => reason(cause),
        };
        [node.node.clone(), counter]
    };
    table(&counters.iter().map(row).collect::<Vec<_>>())
}

/// Formats the key and all nodes as one object.
pub(super) fn json(key: &str, counters: &[NodeCounter]) -> Value {
    let node = |node: &NodeCounter| match &node.reply {
        Ok(counter) => json!({ "node": node.node, "counter": counter }),
        Err(cause) => json!({ "node": node.node, "error": reason(cause) }),
    };
    json!({ "key": key, "nodes": counters.iter().map(node).collect::<Vec<_>>() })
}
