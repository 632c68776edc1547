//! Extensions that have no reply yet, at all nodes.

use alloc::vec::Vec;

use crate::command::Vote;
use crate::config::Ttl;
use crate::id::{CommandId, NodeId};

/// How many extensions may be without a reply at one node. One more, and the machine stops waiting
/// for an old one: from then on it counts as one that the node may execute at any time.
pub(crate) const MAX_PENDING: usize = 4;

/// The extensions without a reply, in the order in which they were sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Extensions {
    pending: Vec<Extension>,
}

/// An extension at one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Extension {
    id: CommandId,
    pub(crate) ttl: Ttl,
    /// The time that a yes guarantees. The node may execute a shorter extension after this one if
    /// both were without a reply at the same time, so this is at most the ttl of the shorter one.
    /// Its reply changes nothing: it does not show which of the two was executed first.
    pub(crate) guaranteed_ttl: Ttl,
    pub(crate) node: NodeId,
    /// An extension that was sent later to this node has already been answered with yes.
    pub(crate) answered_out_of_order: bool,
    /// A repair or a restore was sent to this node after it.
    pub(crate) precedes_repair: bool,
    /// It was sent before the restart of this node was known, so its yes may be from before that.
    pub(crate) precedes_restart: bool,
    /// Its reply is unacknowledged. So the node has executed it, before all that are sent from here on.
    pub(crate) is_executed: bool,
}

impl Extensions {
    /// Creates an empty list with room for one extension per node. Only silent nodes need more.
    pub(crate) fn for_nodes(nodes: usize) -> Self {
        Self {
            pending: Vec::with_capacity(nodes),
        }
    }

    pub(crate) fn clear(&mut self) {
        self.pending.clear();
    }

    /// Removes an old extension at `node` if it has [`MAX_PENDING`] of them. Returns its ttl, if the
    /// node may still execute it.
    pub(crate) fn make_room(&mut self, node: NodeId) -> Option<Ttl> {
        if self.pending.len() < MAX_PENDING || self.at(node).count() < MAX_PENDING {
            return None;
        }

        // A slow node replies to the oldest first. If that one were always removed, no reply that
        // takes longer than `MAX_PENDING` tries would count.
        let oldest = self.at(node).next()?;
        let removed = if oldest.answered_out_of_order {
            oldest
        } else {
            self.at(node).nth(1)?
        };

        let position = self.find(removed.id)?;
        let removed = self.pending.remove(position);
        (!removed.is_executed).then_some(removed.ttl)
    }

    /// Adds an extension that was sent. `uncertain` is the shortest ttl that the node may set at
    /// any time.
    pub(crate) fn add(&mut self, node: NodeId, id: CommandId, ttl: Ttl, uncertain: Option<Ttl>) {
        // The node may execute its pending extensions in any order, so only the shortest is sure.
        let guaranteed_ttl = self
            .at(node)
            .filter(|extension| !extension.is_executed)
            .map(|extension| extension.ttl)
            .chain(uncertain)
            .fold(ttl, Ttl::min);

        self.pending.push(Extension {
            id,
            ttl,
            guaranteed_ttl,
            node,
            answered_out_of_order: false,
            precedes_repair: false,
            precedes_restart: false,
            is_executed: false,
        });
    }

    /// Notes that a repair or a restore was sent to `node`, behind its pending extensions.
    pub(crate) fn on_repair_sent(&mut self, node: NodeId) {
        for extension in self.pending.iter_mut().filter(|it| it.node == node) {
            extension.precedes_repair = true;
        }
    }

    /// Notes that the extension with this id has been executed, although it has no reply yet.
    pub(crate) fn on_executed(&mut self, id: CommandId) {
        for extension in self.pending.iter_mut().filter(|it| it.id == id) {
            extension.is_executed = true;
        }
    }

    /// Notes that `node` has restarted.
    pub(crate) fn on_restart(&mut self, node: NodeId) {
        for extension in self.pending.iter_mut().filter(|it| it.node == node) {
            extension.precedes_restart = true;
        }
    }

    /// Stops waiting for the extension with this id.
    pub(crate) fn remove(&mut self, id: CommandId) {
        self.pending.retain(|extension| extension.id != id);
    }

    /// Returns the position of the extension with this id.
    pub(crate) fn find(&self, id: CommandId) -> Option<usize> {
        self.pending.iter().position(|extension| extension.id == id)
    }

    /// Removes the extension at `position`, which was answered with `vote`. Returns `None` if there
    /// is none.
    pub(crate) fn on_reply(&mut self, position: usize, vote: &Vote) -> Option<Extension> {
        let (earlier, rest) = self.pending.split_at_mut_checked(position)?;
        let node = rest.first()?.node;
        if matches!(vote, Vote::Yes(_)) {
            let earlier = earlier
                .iter_mut()
                .filter(|extension| extension.node == node);
            earlier.for_each(|extension| extension.answered_out_of_order = true);
        }
        Some(self.pending.remove(position))
    }

    fn at(&self, node: NodeId) -> impl Iterator<Item = &Extension> {
        self.pending
            .iter()
            .filter(move |extension| extension.node == node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extension_is_at_most_32_bytes() {
        assert!(size_of::<Extension>() <= 32);
    }

    #[test]
    fn silent_node_does_not_affect_other_nodes() {
        let mut extensions = Extensions::for_nodes(2);
        let [short, long] = [10, 900].map(|millis| Ttl::from_millis(millis).unwrap());
        let [silent, quick] = [0, 1].map(NodeId::new);
        for number in 0..MAX_PENDING as u64 {
            assert_eq!(extensions.make_room(silent), None);
            extensions.add(silent, CommandId::new(number), short, None);
        }
        assert_eq!(extensions.make_room(quick), None);
        extensions.add(quick, CommandId::new(9), long, None);
        let answered = extensions.on_reply(
            extensions.find(CommandId::new(9)).unwrap(),
            &Vote::Yes(None),
        );
        assert_eq!(
            answered.map(|answered| (answered.node, answered.guaranteed_ttl)),
            Some((quick, long))
        );
        assert_eq!(extensions.make_room(silent), Some(short));
        let next = extensions
            .on_reply(extensions.find(CommandId::new(2)).unwrap(), &Vote::No)
            .unwrap();
        assert!(
            !next.answered_out_of_order,
            "the yes came from another node"
        );
    }
}
