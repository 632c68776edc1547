//! Formats the status of a resource as text and as JSON.

use redlock_core::server_at;
use redlock_tokio::printable;
use serde_json::{Value, json};

use crate::output::holder;
use crate::output::table::table;
use crate::output::time::{millis, since_1970};
use crate::store::{Key, NodeReply, Status, Verdict, reason};
use crate::ticket;

/// The status of one resource, ready to be formatted.
pub(crate) struct Report<'a> {
    pub(crate) status: &'a Status,
    /// Whether to print full tokens.
    pub(crate) full_tokens: bool,
}

impl<'a> Report<'a> {
    pub(crate) const fn with_short_tokens(status: &'a Status) -> Self {
        Self {
            status,
            full_tokens: false,
        }
    }

    /// Formats the verdict as a sentence. With several nodes, a table of the nodes comes first.
    pub(super) fn text(&self) -> String {
        if self.status.nodes.len() == 1 {
            return self.sentence() + "\n";
        }
        let mut rows = vec![["node", "holder", "left"].map(str::to_owned)];
        rows.extend(self.status.nodes.iter().map(|node| self.row(node)));
        table(&rows) + &self.sentence() + "\n"
    }

    /// Formats the verdict and the nodes as one object.
    pub(super) fn json(&self) -> Value {
        let node = |NodeReply { node, reply }: &NodeReply<Option<Key>>| match reply {
            Ok(Some(key)) => self.with_key(json!({ "node": node }), key),
            Ok(None) if self.status.evicting.contains(node) => {
                json!({ "node": node, "holder": null, "evicting": true })
            }
            Ok(None) => json!({ "node": node, "holder": null }),
            Err(cause) => json!({ "node": node, "error": reason(cause) }),
        };
        let nodes: Value = self.status.nodes.iter().map(node).collect();

        let verdict = self.status.verdict();
        let mut object =
            json!({ "resource": self.status.resource, "verdict": verdict.name(), "nodes": nodes });
        if self.status.is_refused_for_eviction() {
            object["evicting"] = json!(true);
        }

        let Verdict::Held { key, nodes } = verdict else {
            return object;
        };
        object["held_at"] = json!(nodes);
        self.with_key(object, &key)
    }

    /// Adds the fields that describe the holder of `key` to an object.
    fn with_key(&self, mut object: Value, key: &Key) -> Value {
        object["holder"] = json!(holder::id(&key.value, self.full_tokens));
        object["left_ms"] = json!(key.expiry.left().map(millis));

        let is_ticket = ticket::is_marked(&key.value);
        if is_ticket {
            object["ticket"] = json!(true);
        }

        if let Some(holder) = holder::details(&key.value) {
            // A ticket is a lease of `redlock acquire`, which has exited. Its pid would mislead.
            let pid = if is_ticket { None } else { holder.pid() };

            object["host"] = json!(holder.host());
            object["pid"] = json!(pid);
            object["label"] = json!(holder.label());
            object["since_ms"] = json!(holder.since().map(since_1970));
            object["age_ms"] = json!(holder::age(&holder).map(millis));
            object["ended"] = json!(holder.is_released());
        }
        object
    }

    fn row(&self, node: &NodeReply<Option<Key>>) -> [String; 3] {
        let (holder, expiry) = match &node.reply {
            Ok(Some(key)) => (
                holder::id(&key.value, self.full_tokens),
                holder::expiry(key.expiry),
            ),
            Ok(None) if self.status.evicting.contains(&node.node) => {
                ("free, but evicting keys".to_owned(), String::new())
            }
            Ok(None) => ("free".to_owned(), String::new()),
            Err(cause) => (reason(cause), String::new()),
        };
        [node.node.clone(), holder, expiry]
    }

    /// Says in one sentence who holds the resource, or why that is not known.
    pub(crate) fn sentence(&self) -> String {
        let resource = printable(&self.status.resource);
        let of = self.status.nodes.len();

        match self.status.verdict() {
            Verdict::Held { key, nodes } => {
                let name = holder::name(&key.value, self.full_tokens);
                let place = if of == 1 {
                    String::new()
                } else {
                    format!(" at {nodes} of {of} nodes")
                };
                format!(
                    "{resource} is locked by {name}{place} ({})",
                    holder::times(&key)
                )
            }
            Verdict::Free if self.status.is_refused_for_eviction() => self.why_refused(&resource),
            Verdict::Free => format!("{resource} is free"),
            Verdict::Split => {
                format!("{resource} is split: no client holds a majority of the {of} nodes")
            }
            Verdict::Unknown => self.why_unknown(&resource),
        }
    }

    /// Says that a free resource cannot be acquired, because of eviction.
    fn why_refused(&self, resource: &str) -> String {
        match &self.status.nodes[..] {
            [only] => format!(
                "{resource} is free, but {} grants no lease: it is evicting keys",
                server_at(&only.node)
            ),
            all => format!(
                "{resource} is free, but no lease is granted: keys are being evicted at {} of {} nodes",
                self.status.evicting.len(),
                all.len()
            ),
        }
    }

    /// Names the failure of a single node. Of several nodes, names the likely holder.
    fn why_unknown(&self, resource: &str) -> String {
        if let [only] = &self.status.nodes[..]
            && let Err(cause) = &only.reply
        {
            return format!(
                "{} does not tell who has {resource}: {}",
                server_at(&only.node),
                reason(cause)
            );
        }

        let of = self.status.nodes.len();
        match self.status.likely_holder() {
            Some(key) => format!(
                "{resource}: too few of the {of} nodes answer to tell; it may be locked by {}",
                holder::describe(&key)
            ),
            None => format!("{resource}: too few of the {of} nodes answer to tell"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use redlock_tokio::{Cause, CauseKind};

    use super::*;
    use crate::store::{self, Expiry};

    const TOKEN: &str = "3f2a9c1b00112233445566778899aabbccddeeff";

    fn status() -> Status {
        let held = |expiry| {
            Ok(Some(Key {
                value: store::Value::Bytes(TOKEN.into()),
                expiry,
            }))
        };
        let node = |node: &str, reply| NodeReply {
            node: node.to_owned(),
            reply,
        };
        let nodes = vec![
            node(
                "redis-a:6379",
                held(Expiry::In(Duration::from_millis(8_240))),
            ),
            node("redis-b:6379", held(Expiry::Never)),
            node(
                "c:6379",
                Err(Cause::with_detail(
                    CauseKind::Unreachable,
                    "connection refused",
                )),
            ),
        ];
        Status {
            resource: "orders".to_owned(),
            nodes,
            evicting: Vec::new(),
        }
    }

    #[test]
    fn a_table_is_aligned_and_tokens_are_short() {
        let report = Report {
            status: &status(),
            full_tokens: false,
        };
        let table = "\
node          holder              left
redis-a:6379  3f2a9c1b…           for 8.2 s more
redis-b:6379  3f2a9c1b…           never expires
c:6379        connection refused
orders is locked by 3f2a9c1b… at 2 of 3 nodes (for 8.2 s more)
";
        assert_eq!(report.text(), table);
        assert_eq!(
            Report {
                full_tokens: true,
                ..report
            }
            .text()
            .matches(TOKEN)
            .count(),
            3
        );
    }

    #[test]
    fn a_single_node_is_named_only_if_it_does_not_reply() {
        let text = |index: usize| {
            let status = Status {
                nodes: vec![status().nodes.remove(index)],
                ..status()
            };
            Report {
                status: &status,
                full_tokens: false,
            }
            .text()
        };
        assert_eq!(text(1), "orders is locked by 3f2a9c1b… (never expires)\n");
        assert_eq!(
            text(2),
            "Redis at c:6379 does not tell who has orders: connection refused\n"
        );
    }

    #[test]
    fn json_has_the_verdict_and_every_node() {
        let expected = json!({
            "resource": "orders", "verdict": "held", "holder": "3f2a9c1b…", "held_at": 2, "left_ms": 8240,
            "nodes": [
                { "node": "redis-a:6379", "holder": "3f2a9c1b…", "left_ms": 8240 },
                { "node": "redis-b:6379", "holder": "3f2a9c1b…", "left_ms": null },
                { "node": "c:6379", "error": "connection refused" },
            ],
        });
        assert_eq!(
            Report {
                status: &status(),
                full_tokens: false
            }
            .json(),
            expected
        );
    }
}
