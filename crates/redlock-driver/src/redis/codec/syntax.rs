//! The syntaxes of a command, and which of them a server accepts.
//!
//! A lease needs `SET` with `NX` and `PX`, and scripts that compare before they delete or extend.
//! Scripts are sent in full until the server has taken one on this connection, and by their digests
//! from then on. Where scripts are rejected, the server may have commands that compare. We do not
//! rely on its version for what a server accepts, because forks and proxies report any version. The
//! command is sent, and if it is rejected, it is sent again in another syntax, on the same
//! connection and within the same deadline. Only the syntax to begin with is remembered, so
//! outdated knowledge costs a round trip, and never a wrong reply.
//!
//! The scripts of a queue are long, so their digests follow the text at once, and are kept when a
//! connection is replaced.
//!
//! A lease that cannot be released must not be acquired. So the first acquire at a node is a script
//! too. That takes no additional round trip, and where scripts are rejected nothing was set. See
//! [`SyntaxNegotiation`](super::SyntaxNegotiation).
//!
//! One command is never sent to an unknown server. `SET key token IFEQ token PX ttl` makes Redis
//! 8.6.2 and 8.6.3 corrupt their memory and crash, within seconds where keys come and go. It is
//! sent only after `DELIFEQ` was accepted on the same connection: that is Valkey 9.0 or later,
//! which does it right. `DELEX` does no harm, and is just tried.

use redlock_core::{ErrorClass, Fault, Reply};

use super::native_delete::NativeDelete;
use super::rejection::{Rejection, begins};
use crate::request::description::{DELETE, Description, SET, Syntax};

/// A set of syntaxes, with one bit for each.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyntaxSet(u8);

impl SyntaxSet {
    pub(super) const EMPTY: Self = Self(0);

    #[inline]
    pub(super) const fn contains(self, syntax: Syntax) -> bool {
        self.0 & syntax as u8 != 0
    }

    #[inline]
    pub(super) const fn insert(&mut self, syntax: Syntax) {
        self.0 |= syntax as u8;
    }

    #[inline]
    const fn remove(&mut self, syntax: Syntax) {
        self.0 &= !(syntax as u8);
    }
}

/// How promising a syntax is. The least is tried first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SyntaxRank {
    NativeDelete,
    CachedScript,
    Accepted,
    Unknown,
    Rejected,
}

/// What is known of the server of one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Capabilities {
    accepted: SyntaxSet,
    rejected: SyntaxSet,
    /// The connection may lead to several servers, of which only some have a script.
    several_servers: bool,
    /// The scripts that the server has, or will have when it reads the next command.
    scripts: Vec<&'static Description>,
    delifeq: Option<bool>,
    native_delete: NativeDelete,
}

impl Capabilities {
    /// Makes those of a connection that may lead to several servers, or to another one later.
    pub(crate) fn of_several_servers() -> Self {
        Self {
            several_servers: true,
            ..Self::default()
        }
    }

    /// Returns what the next connection to the same node begins with.
    pub(crate) fn for_next_connection(&self) -> Self {
        Self {
            scripts: Vec::new(),
            delifeq: None,
            native_delete: NativeDelete::Unavailable,
            ..*self
        }
    }

    /// Does the same for the replacement of a connection that has not broken. Its server probably
    /// still has the scripts of a queue, whose texts would take a whole timeout on a narrow link.
    pub(crate) fn for_replacement(&self) -> Self {
        let mut next = self.for_next_connection();
        let of_queues = self.scripts.iter().filter(|script| script.is_of_queue());
        next.scripts.extend(of_queues);
        next
    }

    /// Notes that the text of a script is written, so that the commands behind it can use its
    /// digest.
    pub(super) fn expect_script(&mut self, description: &'static Description) {
        let uses_digest = !self.several_servers || description.script.len() > LONG_SCRIPT;
        if uses_digest && !self.has_script(description) {
            self.scripts.push(description);
        }
    }

    /// Returns the most promising syntax that is not in `tried`.
    pub(crate) fn best(
        &self,
        description: &'static Description,
        tried: SyntaxSet,
    ) -> Option<Syntax> {
        let rank = |syntax: &Syntax| match *syntax {
            syntax if self.rejected.contains(syntax) => SyntaxRank::Rejected,
            syntax
                if self.native_delete == NativeDelete::Permitted(syntax)
                    && *description == DELETE =>
            {
                SyntaxRank::NativeDelete
            }
            Syntax::EvalSha if self.has_script(description) => SyntaxRank::CachedScript,
            syntax if self.accepts(syntax) => SyntaxRank::Accepted,
            _ => SyntaxRank::Unknown,
        };

        let all = description.syntaxes.iter().copied();
        all.filter(|it| !tried.contains(*it)).min_by_key(rank)
    }

    /// Returns the syntax in which a command is sent first.
    pub(crate) fn first_choice(&self, description: &'static Description) -> Option<Syntax> {
        self.best(description, SyntaxSet::EMPTY)
    }

    /// Takes the command that compares and deletes, by the version in the server's `INFO`.
    pub(crate) const fn offer_native_delete(&mut self, syntax: Syntax) {
        if !self.several_servers {
            self.native_delete = NativeDelete::Offered(syntax);
        }
    }

    /// Returns the command for which this request is to check the permission. The first release
    /// does not, because a short-lived process would send a longer script for nothing.
    #[inline]
    pub(super) fn native_delete_to_check(&self, description: &Description) -> Option<Syntax> {
        let NativeDelete::Offered(syntax) = self.native_delete else {
            return None;
        };
        (*description == DELETE && self.has_script(&DELETE)).then_some(syntax)
    }

    pub(super) const fn set_native_delete(&mut self, checked: NativeDelete) {
        self.native_delete = checked;
    }

    pub(crate) fn has_script(&self, description: &'static Description) -> bool {
        self.scripts.contains(&description)
    }

    /// Whether the server has accepted any syntax that releases a lease.
    pub(crate) const fn can_release(&self) -> bool {
        let takes_scripts = self.accepts(Syntax::Eval) || self.accepts(Syntax::EvalSha);
        takes_scripts || self.accepts(Syntax::DelIfEq) || self.accepts(Syntax::DelEx)
    }

    /// Whether the server has `DELIFEQ`, so that [`Syntax::SetIfEq`] may be sent; `None` if that is
    /// not known.
    pub(crate) const fn has_delifeq(&self) -> Option<bool> {
        self.delifeq
    }

    /// Learns from the reply to `DELIFEQ` without arguments, which is sent only to find out whether
    /// the command exists.
    pub(crate) fn learn_from_delifeq(&mut self, reply: &Result<Reply, Fault>) {
        if let Ok(Reply::Error(error)) = reply
            && error.code() == "ERR"
        {
            if begins(error.message(), "wrong number of arguments") {
                self.delifeq = Some(true);
            } else if begins(error.message(), "unknown command") {
                self.delifeq = Some(false);
            }
        }
    }

    /// Learns from the reply to a command in this syntax. `rejection` is what [`Rejection::of`]
    /// makes of the reply.
    pub(crate) fn learn(
        &mut self,
        description: &'static Description,
        syntax: Syntax,
        reply: &Result<Reply, Fault>,
        rejection: Option<Rejection>,
    ) {
        let reply = match reply {
            Ok(reply) => reply,
            Err(fault) => return self.learn_from_fault(description, syntax, fault),
        };

        if let Reply::Error(error) = reply {
            // The server accepts the syntax, but lacks the script. A restart or `SCRIPT FLUSH`
            // removes all scripts, so the others are probably gone too.
            if ErrorClass::of(error.code()) == ErrorClass::NoScript {
                self.scripts.clear();
                return;
            }

            // A queue's script counts as stored as soon as it is written. But the server may have
            // refused the command before it has stored the text.
            if syntax == Syntax::Eval && description.is_of_queue() {
                self.scripts.retain(|script| *script != description);
            }
        }

        match (rejection, reply) {
            (Some(rejection), _) => self.learn_from_rejection(syntax, rejection),
            // An error about the state of the server says nothing about the syntax.
            (None, Reply::Error(_)) => {}
            (None, _) => self.accept(description, syntax),
        }
    }

    /// Learns from a command that has got no reply.
    fn learn_from_fault(&mut self, description: &Description, syntax: Syntax, fault: &Fault) {
        // The connection may lead to another server from here on.
        *self = self.for_next_connection();

        // Some proxies close the connection at a command that they do not know.
        let may_have_arrived = matches!(fault, Fault::Unknown(_));
        let is_unproven = *description != SET && !self.accepts(syntax);
        if may_have_arrived && is_unproven {
            self.reject(syntax);
        }
    }

    /// Notes that a syntax is rejected, and what follows for others.
    fn learn_from_rejection(&mut self, syntax: Syntax, rejection: Rejection) {
        // An error with an unknown meaning says little about a syntax that has worked before.
        if rejection == Rejection::Unclear && self.accepts(syntax) {
            return;
        }
        self.reject(syntax);

        // A server that rejects `EVAL` is assumed to reject `EVALSHA`, unless that has worked.
        if syntax == Syntax::Eval && !self.accepts(Syntax::EvalSha) {
            self.reject(Syntax::EvalSha);
        }
        if syntax == Syntax::DelIfEq && rejection == Rejection::Unknown {
            self.delifeq = Some(false);
        }
    }

    /// Notes that a syntax has worked, and what follows for others.
    fn accept(&mut self, description: &'static Description, syntax: Syntax) {
        if syntax == Syntax::Eval {
            if self.rejected.contains(Syntax::Eval) {
                // The server takes scripts after all.
                self.rejected.remove(Syntax::EvalSha);
            }
            self.expect_script(description);
        } else if syntax == Syntax::DelIfEq {
            self.delifeq = Some(true);
        }

        self.accepted.insert(syntax);
        self.rejected.remove(syntax);
    }

    const fn reject(&mut self, syntax: Syntax) {
        self.rejected.insert(syntax);
        self.accepted.remove(syntax);
    }

    const fn accepts(&self, syntax: Syntax) -> bool {
        self.accepted.contains(syntax)
    }
}

/// A script with more bytes goes by its digest also to several servers, at the price of a round
/// trip for each server.
const LONG_SCRIPT: usize = 1_024;

#[cfg(test)]
#[path = "syntax_tests.rs"]
mod tests;
