//! The key of a resource at all nodes, and who holds it according to them.

use redlock_core::KeyReading;

use super::NodeReply;
use super::key::{Expiry, Key};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) resource: String,
    pub(crate) nodes: Vec<NodeReply<Option<Key>>>,
    /// The names of the nodes that are known to be evicting keys.
    pub(crate) evicting: Vec<String>,
}

/// The library's verdict, with an expiry that may be unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A majority has the same value. The expiry is when that ends, if the lease is not renewed.
    Held {
        key: Key,
        nodes: usize,
    },
    Free,
    Split,
    Unknown,
}

impl Status {
    /// Creates a status in which no node is known to be evicting keys.
    pub(crate) fn new(resource: &str, nodes: Vec<NodeReply<Option<Key>>>) -> Self {
        Self {
            resource: resource.to_owned(),
            nodes,
            evicting: Vec::new(),
        }
    }

    /// Returns the keys that were found.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.nodes
            .iter()
            .filter_map(|node| node.reply.as_ref().ok()?.as_ref())
    }

    /// Returns whether the resource is free, but too few nodes would grant it, because others are
    /// evicting keys.
    pub(crate) fn is_refused_for_eviction(&self) -> bool {
        let would_grant = |node: &&NodeReply<Option<Key>>| {
            node.reply == Ok(None) && !self.evicting.contains(&node.node)
        };
        let has_majority = self.nodes.iter().filter(would_grant).count() > self.nodes.len() / 2;

        !self.evicting.is_empty() && !has_majority
    }

    /// Returns who holds the resource, by the library's rule for a majority.
    pub(crate) fn verdict(&self) -> Verdict {
        let readings = self.nodes.iter().map(|node| match &node.reply {
            Ok(Some(key)) => KeyReading::Held {
                value: &key.value,
                expires_in: key.expiry.left(),
            },
            Ok(None) => KeyReading::Free,
            Err(_) => KeyReading::Unknown,
        });

        match redlock_core::Verdict::of(&readings.collect::<Vec<_>>()) {
            redlock_core::Verdict::Held {
                value: &value,
                nodes,
                expires_in,
            } => {
                // The library takes a key without a known expiry for one that never expires.
                let is_known = self
                    .keys()
                    .all(|key| key.value != *value || key.expiry != Expiry::Unknown);
                let expiry = if is_known {
                    expires_in.map_or(Expiry::Never, Expiry::In)
                } else {
                    Expiry::Unknown
                };

                Verdict::Held {
                    key: Key {
                        value: value.clone(),
                        expiry,
                    },
                    nodes,
                }
            }
            redlock_core::Verdict::Free => Verdict::Free,
            redlock_core::Verdict::Split => Verdict::Split,
            redlock_core::Verdict::Unknown => Verdict::Unknown,
        }
    }

    /// Returns the key of the holder. If failed nodes leave the verdict open, returns the only one
    /// among the keys found that may have a majority with them.
    pub(crate) fn likely_holder(&self) -> Option<Key> {
        if let Verdict::Held { key, .. } = self.verdict() {
            return Some(key);
        }

        let failed = self.nodes.iter().filter(|node| node.reply.is_err()).count();
        let copies = |key: &Key| self.keys().filter(|other| other.value == key.value).count();
        let mut possible = self
            .keys()
            .filter(|key| copies(key) + failed > self.nodes.len() / 2);

        let first = possible.next()?;
        let is_only_one = possible.all(|key| key.value == first.value);
        is_only_one.then(|| first.clone())
    }
}

impl Verdict {
    /// Returns the name for JSON.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Held { .. } => "held",
            Self::Free => "free",
            Self::Split => "split",
            Self::Unknown => "unknown",
        }
    }
}

#[cfg(test)]
mod tests {
    use redlock_tokio::{Cause, CauseKind};

    use super::super::key::Value;
    use super::*;

    /// A letter is the value at a node, `-` no key, `!` no reply.
    #[test]
    fn the_likely_holder_is_the_only_one_that_may_have_a_majority() {
        let key = |letter| Key {
            value: Value::Bytes(vec![letter]),
            expiry: Expiry::Unknown,
        };
        let node = |letter| NodeReply {
            node: String::new(),
            reply: match letter {
                b'-' => Ok(None),
                b'!' => Err(Cause::new(CauseKind::Timeout)),
                _ => Ok(Some(key(letter))),
            },
        };
        let holder = |nodes: &str| {
            Status {
                resource: String::new(),
                nodes: nodes.bytes().map(node).collect(),
                evicting: Vec::new(),
            }
            .likely_holder()
        };
        for nodes in ["a", "baa", "a!-", "baa-!"] {
            assert_eq!(holder(nodes), Some(key(b'a')), "{nodes}");
        }
        for nodes in ["-", "!", "a--", "ab-", "ab!", "aabb!"] {
            assert_eq!(holder(nodes), None, "{nodes}");
        }
    }
}
