//! Keeps the commands of a lease from their output by the machine until their replies.

use redlock_core::{CommandId, NodeId, Token};

use crate::lease::observe::log::Traced;
use crate::lease::observe::refusals::Asked;
use crate::request::{Request, RequestId};

/// The commands of one lease that have no reply.
///
/// Invariants:
///
/// - Only the last command to a node has [`LeaseCommand::acquires`], because a later one may store
///   the token.
/// - Unsent requests keep the order in which they were queued.
pub(crate) struct LeaseCommands {
    in_flight: Vec<LeaseCommand>,
    /// Requests that can be sent only within a task of the runtime, because the node has to start a
    /// task of its own.
    unsent: Vec<Request>,
    refused: Vec<RefusedToken>,
    was_acquired: bool,
}

/// What a lease must know of a command at its reply. It is small, because each reply searches all
/// of them, perhaps on another thread each time.
pub(crate) struct LeaseCommand {
    pub(crate) id: CommandId,
    pub(crate) node: NodeId,
    pub(crate) asked: Asked,
    /// The token, if this is a plain acquire and no later command went to its node.
    pub(crate) acquires: Option<Token>,
    pub(crate) traced: Option<Box<Traced>>,
    /// `None` until the node has taken the command.
    pub(crate) request: Option<RequestId>,
}

/// The last command to `node` was an acquire with `token`, which it has refused.
struct RefusedToken {
    node: NodeId,
    token: Token,
}

impl LeaseCommands {
    #[inline]
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            // With room for some earlier commands, whose replies a quorum did not need.
            in_flight: Vec::with_capacity(nodes * 3 / 2),
            unsent: Vec::new(),
            refused: Vec::new(),
            was_acquired: false,
        }
    }

    #[inline]
    pub(crate) fn add(&mut self, command: LeaseCommand) {
        for earlier in &mut self.in_flight {
            if earlier.node == command.node {
                earlier.acquires = None;
            }
        }

        self.in_flight.push(command);
    }

    /// Notes that the node has taken a command, if that has no reply yet.
    pub(crate) fn on_sent(&mut self, id: CommandId, request: RequestId) {
        if let Some(sent) = self.in_flight.iter_mut().rfind(|it| it.id == id) {
            sent.request = Some(request);
        }
    }

    /// Removes the command that has got a reply.
    #[inline]
    pub(crate) fn remove(&mut self, id: CommandId) -> Option<LeaseCommand> {
        let index = self.in_flight.iter().position(|it| it.id == id)?;
        Some(self.in_flight.swap_remove(index))
    }

    /// Removes all commands, so that the caller can cancel them.
    #[inline]
    pub(crate) fn take_in_flight(&mut self) -> Vec<LeaseCommand> {
        std::mem::take(&mut self.in_flight)
    }

    #[inline]
    pub(crate) fn find(&self, id: CommandId) -> Option<&LeaseCommand> {
        self.in_flight.iter().find(|command| command.id == id)
    }

    pub(crate) const fn awaits_reply(&self) -> bool {
        !self.in_flight.is_empty()
    }

    #[inline]
    pub(crate) fn awaits_reply_from(&self, node: NodeId) -> bool {
        self.in_flight.iter().any(|command| command.node == node)
    }

    /// Returns whether this command or an earlier one has no reply.
    pub(crate) fn awaits_reply_up_to(&self, id: CommandId) -> bool {
        self.in_flight.iter().any(|it| it.id.get() <= id.get())
    }

    /// Keeps a request until a task of the runtime sends it.
    pub(crate) fn queue(&mut self, request: Request) {
        self.unsent.push(request);
    }

    #[inline]
    pub(crate) fn first_unsent(&self) -> Option<&Request> {
        self.unsent.first()
    }

    #[inline]
    pub(crate) const fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    #[inline]
    pub(crate) fn has_unsent_for(&self, node: NodeId) -> bool {
        self.unsent.iter().any(|request| request.node == node)
    }

    pub(crate) fn remove_unsent(&mut self, id: CommandId) {
        self.unsent.retain(|request| request.id != id);
    }

    /// Notes that a node has not stored this token, so that it needs no delete.
    pub(crate) fn on_refused(&mut self, node: NodeId, token: Token) {
        self.refused.push(RefusedToken { node, token });
    }

    /// Returns the token that a node has just refused. That counts only for its next command.
    #[inline]
    pub(crate) fn take_refusal(&mut self, node: NodeId) -> Option<Token> {
        let index = self.refused.iter().position(|it| it.node == node)?;
        Some(self.refused.swap_remove(index).token)
    }

    /// Notes that the lease is held, so that its release goes to every node.
    #[inline]
    pub(crate) fn on_acquired(&mut self) {
        self.refused.clear();
        self.was_acquired = true;
    }

    pub(crate) const fn was_acquired(&self) -> bool {
        self.was_acquired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Token = Token::from_bytes([7; Token::LEN]);

    /// Adds an acquire for each of these nodes, with the ids 0, 1 and so on.
    fn acquires_to(nodes: &[u8]) -> LeaseCommands {
        let mut commands = LeaseCommands::new(3);
        for (id, node) in (0..).zip(nodes) {
            commands.add(LeaseCommand {
                id: CommandId::new(id),
                node: NodeId::new(*node),
                asked: Asked::Set,
                acquires: Some(TOKEN),
                traced: None,
                request: None,
            });
        }
        commands
    }

    #[test]
    fn only_the_last_command_to_a_node_keeps_its_token() {
        let mut commands = acquires_to(&[0, 1, 0]);

        let tokens = [0, 1, 2].map(|id| commands.remove(CommandId::new(id)).unwrap().acquires);
        assert_eq!(tokens, [None, Some(TOKEN), Some(TOKEN)]);
        assert!(!commands.awaits_reply());
    }

    #[test]
    fn reply_removes_only_its_command() {
        let mut commands = acquires_to(&[0, 1]);
        assert!(commands.remove(CommandId::new(0)).is_some());
        assert!(commands.remove(CommandId::new(0)).is_none());

        assert!(!commands.awaits_reply_from(NodeId::new(0)));
        assert!(commands.awaits_reply_from(NodeId::new(1)));
        assert!(!commands.awaits_reply_up_to(CommandId::new(0)));
        assert!(commands.awaits_reply_up_to(CommandId::new(1)));
    }

    #[test]
    fn refusal_counts_once_and_only_for_its_node() {
        let mut commands = LeaseCommands::new(3);
        commands.on_refused(NodeId::new(1), TOKEN);

        let tokens = [0, 1, 1].map(|node| commands.take_refusal(NodeId::new(node)));
        assert_eq!(tokens, [None, Some(TOKEN), None]);
    }
}
