//! Sends one command in another syntax while the server rejects it.
//!
//! A lease that cannot be released must not be acquired. So until the server has accepted a syntax
//! that releases, a plain acquire ([`SET`]) is a *first acquire*, and is sent as a script. If that
//! is rejected, the delete of its token is sent in other syntaxes. If one works, `SET NX` follows.
//!
//! A *syntax* is one way to write a request: as a plain command, or as a script by its *text*
//! (`EVAL`) or its *digest* (`EVALSHA`). A rejection is *unclear* if the error is unknown, so that
//! the command may have run. The *capabilities* are what the server has accepted and rejected.

use redlock_core::{Cause, CauseKind, ErrorClass, Fault, Reply, ServerError};

use super::encode::{encode, encode_joined};
use super::info::{monitored, sentinel_cause};
use super::mark::Mark;
use super::native_delete::NativeDelete;
use super::packed::PackedPipeline;
use super::rejection::{Rejection, is_about_key};
use super::reply;
use super::syntax::{Capabilities, SyntaxSet};
use crate::request::description::{DELETE, SET, Syntax};
use crate::request::{Request, Role, script_fault};

/// Chooses what to send for one command: its most promising syntax, and the others as long as the
/// server rejects them. It knows no connection: the caller sends [`pack`](Self::pack) and passes
/// the reply to [`on_reply`](Self::on_reply).
#[derive(Debug)]
pub(crate) struct SyntaxNegotiation {
    step: NegotiationStep,
    /// The syntaxes that were sent, or must not be.
    tried: SyntaxSet,
    /// It was sent by its digest behind the text of another request. That is tried once.
    has_followed_text: bool,
    /// The rejection so far that says most, with its reply.
    rejected: Option<Box<Rejected>>,
}

/// A reply that rejects a syntax.
#[derive(Debug)]
struct Rejected {
    rejection: Rejection,
    reply: Reply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NegotiationStep {
    /// Send the command in this syntax.
    Send(Syntax),
    /// Send a release as the script that also checks the permission for this syntax.
    CheckNativeDelete(Syntax),
    /// Ask whether the server has `DELIFEQ`, and so survives [`Syntax::SetIfEq`].
    AskDelIfEq,
    /// Before an acquire, send the delete of its token in this syntax: it shows whether the lease
    /// could be released.
    DeleteFirst(Syntax),
    /// Ask for the role of a server that takes no syntax.
    Role,
}

/// What follows from a reply.
#[derive(Debug, PartialEq)]
pub(crate) enum Next {
    /// This is the reply to the request.
    Done(Result<Reply, Fault>),
    /// There is something else to send. The fault says whether the request may have been executed.
    Again(Fault),
}

impl SyntaxNegotiation {
    /// Begins with the most promising syntax, or with the script if the request is a first acquire.
    #[inline]
    pub(crate) fn new(capabilities: &Capabilities, request: &Request) -> Self {
        let mut negotiation = Self {
            step: NegotiationStep::Send(Syntax::Eval),
            tried: SyntaxSet::EMPTY,
            has_followed_text: false,
            rejected: None,
        };

        if let Some(syntax) = capabilities.native_delete_to_check(request.description) {
            negotiation.step = NegotiationStep::CheckNativeDelete(syntax);
        } else if *request.description != SET {
            negotiation.advance(capabilities, request);
        } else if capabilities.can_release() {
            negotiation.step = NegotiationStep::Send(Syntax::SetNx);
        }
        negotiation
    }

    /// Lets the calls of a queue's script share one text. Call it before the request is packed.
    ///
    /// A server executes the commands of a connection in order, so a digest may follow the text
    /// before that has a reply. Otherwise each call of a burst would carry the text, on a new
    /// connection and after `NOSCRIPT`.
    #[inline]
    pub(crate) fn share_text(&mut self, capabilities: &mut Capabilities, request: &Request) {
        if self.step != NegotiationStep::Send(Syntax::Eval) || !request.description.is_of_queue() {
            return;
        }

        let was_missing = self
            .rejected
            .as_ref()
            .is_some_and(|rejected| Mark::is_missing_in(&rejected.reply));
        // The digest gets only one more try, or a server that keeps no scripts would cause a loop.
        let may_retry_digest = was_missing && !self.has_followed_text;

        // After `NOSCRIPT`, another call may have sent the text again already.
        if may_retry_digest && capabilities.has_script(request.description) {
            self.step = NegotiationStep::Send(Syntax::EvalSha);
            self.has_followed_text = true;
        } else {
            capabilities.expect_script(request.description);
        }
    }

    /// Appends one command for several calls of a queue's script.
    pub(crate) fn pack_joined<'a>(
        &self,
        first: &'a Request,
        others: impl Iterator<Item = &'a Request> + Clone,
        out: &mut PackedPipeline,
    ) {
        let syntax = if let NegotiationStep::Send(syntax) = self.step {
            syntax
        } else {
            Syntax::Eval
        };
        encode_joined(first, others, syntax, out);
    }

    /// Appends the command to send next.
    pub(crate) fn pack(&self, request: &Request, out: &mut PackedPipeline) {
        match self.step {
            NegotiationStep::Send(syntax) => encode(request, syntax, out),
            NegotiationStep::CheckNativeDelete(syntax) => {
                NativeDelete::pack_check(syntax, request, out);
            }
            NegotiationStep::AskDelIfEq => out.push([b"DELIFEQ"], 0),
            NegotiationStep::Role => out.push([b"ROLE"], 0),
            NegotiationStep::DeleteFirst(syntax) => encode(&request.to_delete(), syntax, out),
        }
    }

    /// Takes the reply to what was sent last. `may_resend` says whether the request may still be
    /// sent behind those that have followed it.
    #[inline]
    pub(crate) fn on_reply(
        &mut self,
        capabilities: &mut Capabilities,
        request: &Request,
        may_resend: impl FnOnce() -> bool,
        mut reply: Result<Reply, Fault>,
    ) -> Next {
        if self.step == NegotiationStep::Send(Syntax::SetIfEq) {
            reply = reply.map(reply::of_set_if_equal);
        }
        // Some servers report a key of another type with a plain `ERR`, which would count as a
        // rejection of the syntax.
        if matches!(reply, Ok(Reply::Error(_))) && self.compares_token(request) {
            reply = reply.map(reply::other_type_as_no);
        }

        match self.step {
            NegotiationStep::Send(syntax @ Syntax::Eval) | NegotiationStep::DeleteFirst(syntax)
                if *request.description == SET =>
            {
                self.on_first_acquire(capabilities, request, syntax, may_resend, reply)
            }
            NegotiationStep::Send(syntax) | NegotiationStep::DeleteFirst(syntax) => {
                self.on_command_reply(capabilities, request, syntax, may_resend, reply)
            }
            NegotiationStep::CheckNativeDelete(syntax) => {
                capabilities.set_native_delete(NativeDelete::from_check(syntax, &mut reply));
                self.on_command_reply(capabilities, request, Syntax::Eval, may_resend, reply)
            }
            NegotiationStep::AskDelIfEq => self.on_delifeq_reply(capabilities, request, reply),
            NegotiationStep::Role => self.on_role_reply(request, reply),
        }
    }

    /// Returns whether what was sent last compares the value of a lock with the token.
    fn compares_token(&self, request: &Request) -> bool {
        match self.step {
            NegotiationStep::Send(_) => {
                let follows_acquire = matches!(request.role, Role::Extend | Role::Release);
                follows_acquire && !request.description.is_of_queue()
            }
            NegotiationStep::DeleteFirst(_) | NegotiationStep::CheckNativeDelete(_) => true,
            NegotiationStep::AskDelIfEq | NegotiationStep::Role => false,
        }
    }

    /// Takes the reply to the request itself. If it rejects the syntax, goes on to the next one.
    #[inline]
    fn on_command_reply(
        &mut self,
        capabilities: &mut Capabilities,
        request: &Request,
        syntax: Syntax,
        may_resend: impl FnOnce() -> bool,
        mut reply: Result<Reply, Fault>,
    ) -> Next {
        let rejection = Rejection::of(request.role, &reply);
        capabilities.learn(request.description, syntax, &reply, rejection);
        hide_token(&mut reply, request);

        match (rejection, reply) {
            (Some(rejection), Ok(reply)) if may_resend() => {
                self.on_rejected(capabilities, request, syntax, Rejected { rejection, reply })
            }
            (_, reply) => Next::Done(reply),
        }
    }

    /// Notes the rejection of a syntax, and chooses the next one.
    fn on_rejected(
        &mut self,
        capabilities: &Capabilities,
        request: &Request,
        syntax: Syntax,
        rejected: Rejected,
    ) -> Next {
        let fault = rejected.fault();
        let needs_text = syntax == Syntax::EvalSha && Mark::is_missing_in(&rejected.reply);
        self.tried.insert(syntax);

        let says_more = self
            .rejected
            .as_ref()
            .is_none_or(|known| known.rejection < rejected.rejection);
        if says_more {
            self.rejected = Some(Box::new(rejected));
        }

        // After `NOSCRIPT` the server takes scripts and only lacks this one, so its text is next.
        if needs_text && !self.tried.contains(Syntax::Eval) {
            self.step = NegotiationStep::Send(Syntax::Eval);
            return Next::Again(fault);
        }
        self.next_or_rejected(capabilities, request, fault)
    }

    /// Takes the reply to [`NegotiationStep::AskDelIfEq`], and chooses the next syntax.
    fn on_delifeq_reply(
        &mut self,
        capabilities: &mut Capabilities,
        request: &Request,
        reply: Result<Reply, Fault>,
    ) -> Next {
        // If `DELIFEQ` has no reply, its fault is the result, so that the node repeats a release.
        // The rejection of an earlier syntax would count as the final reply.
        if reply.is_err() {
            return Next::Done(reply);
        }

        capabilities.learn_from_delifeq(&reply);
        if capabilities.has_delifeq() != Some(true) {
            self.tried.insert(Syntax::SetIfEq);
        }
        self.next_or_rejected(capabilities, request, NOT_EXECUTED)
    }

    /// Takes the reply to `ROLE`, which shows whether the server is a sentinel.
    fn on_role_reply(&mut self, request: &Request, reply: Result<Reply, Fault>) -> Next {
        match reply {
            Ok(role) if monitored(&role).is_some() => {
                Next::Done(Err(Fault::NotExecuted(sentinel_cause(&role))))
            }
            _ => self.give_up(request, NOT_EXECUTED),
        }
    }

    /// Takes the reply to the script of a first acquire, or to a delete before its `SET NX`.
    fn on_first_acquire(
        &mut self,
        capabilities: &mut Capabilities,
        request: &Request,
        syntax: Syntax,
        may_resend: impl FnOnce() -> bool,
        mut reply: Result<Reply, Fault>,
    ) -> Next {
        let is_delete = self.step == NegotiationStep::DeleteFirst(syntax);
        let sent = if is_delete { &DELETE } else { &SET };
        let rejection = first_acquire_rejection(&reply);
        capabilities.learn(sent, syntax, &reply, rejection);
        hide_token(&mut reply, request);

        match (rejection, reply) {
            (Some(rejection), Ok(reply)) => {
                // The deletes skip the syntaxes in `tried`. After an unclear error of the acquire's
                // script, the delete's script may still work, so that syntax is not added.
                if is_delete || rejection != Rejection::Unclear {
                    self.tried.insert(syntax);
                }

                // The first rejection, that of the script, is kept: it helps the user more than
                // "unknown command" for a later syntax.
                let rejected = Rejected { rejection, reply };
                let first = self.rejected.get_or_insert_with(|| Box::new(rejected));
                if let Some(next) = capabilities.best(&DELETE, self.tried)
                    && may_resend()
                {
                    self.step = NegotiationStep::DeleteFirst(next);
                    return Next::Again(first.fault());
                }

                self.give_up(request, NOT_EXECUTED)
            }
            // The delete has worked, so the lease could be released.
            (None, Ok(Reply::Int(_))) if is_delete => {
                self.step = NegotiationStep::Send(Syntax::SetNx);
                if may_resend() {
                    Next::Again(NOT_EXECUTED)
                } else {
                    // The caller has stopped waiting, or has sent the release already.
                    Next::Done(Err(Fault::NotExecuted(Cause::new(CauseKind::Timeout))))
                }
            }
            // The acquire's script has run, or there is a failure that no other syntax would avoid.
            (_, reply) => Next::Done(reply),
        }
    }

    /// Returns why the server takes no syntax. One that knows no `EVAL` is first asked whether it
    /// is a sentinel.
    fn give_up(&mut self, request: &Request, fault: Fault) -> Next {
        let Some(rejected) = self.rejected.as_deref() else {
            return Next::Done(Err(fault));
        };

        // An extension or a release follows an acquire, which a sentinel would have failed.
        let may_be_first = matches!(request.role, Role::Acquire | Role::Other);
        let may_be_sentinel = may_be_first && rejected.is_unknown_eval();
        if may_be_sentinel && self.step != NegotiationStep::Role {
            self.step = NegotiationStep::Role;
            return Next::Again(fault);
        }

        // A plain acquire gets here if the server takes no syntax that could release its lease.
        // After an unclear error, missing scripts need not be the reason.
        let lacks_scripts = *request.description == SET && rejected.rejection != Rejection::Unclear;
        match &rejected.reply {
            Reply::Error(error) if lacks_scripts => {
                let detail = format!("{} {}", error.code(), error.message());
                let cause = Cause::with_detail(CauseKind::NoScripts, detail);
                Next::Done(Err(Fault::NotExecuted(cause)))
            }
            // Any other rejection is shown as it is.
            reply => Next::Done(Ok(reply.clone())),
        }
    }

    /// Goes on to the next syntax, or returns why the server takes none.
    fn next_or_rejected(
        &mut self,
        capabilities: &Capabilities,
        request: &Request,
        fault: Fault,
    ) -> Next {
        if self.advance(capabilities, request) {
            return Next::Again(fault);
        }

        // A plain acquire gets here only as `SET NX`. Its rejection says nothing about scripts,
        // which `give_up` would blame.
        if *request.description == SET {
            return match self.rejected.take() {
                Some(rejected) => Next::Done(Ok(rejected.reply)),
                None => Next::Done(Err(fault)),
            };
        }
        self.give_up(request, fault)
    }

    /// Goes on to the next syntax. Returns false if there is none.
    fn advance(&mut self, capabilities: &Capabilities, request: &Request) -> bool {
        if capabilities.has_delifeq() == Some(false) {
            // On a server without `DELIFEQ`, `SET ... IFEQ` can cause a crash: see `syntax.rs`.
            self.tried.insert(Syntax::SetIfEq);
        }
        self.step = match capabilities.best(request.description, self.tried) {
            Some(Syntax::SetIfEq) if capabilities.has_delifeq().is_none() => {
                NegotiationStep::AskDelIfEq
            }
            Some(syntax) => NegotiationStep::Send(syntax),
            None => return false,
        };
        true
    }
}

impl Rejected {
    /// Returns the fault that says whether the command may have been executed.
    fn fault(&self) -> Fault {
        match (self.rejection, &self.reply) {
            (Rejection::Unknown | Rejection::Forbidden, _) => NOT_EXECUTED,
            (Rejection::Unclear, Reply::Error(error)) => script_fault(error.clone()),
            (Rejection::Unclear, _) => Fault::Unknown(Cause::new(CauseKind::UnexpectedReply)),
        }
    }

    /// Returns whether the server does not know `EVAL` or `EVALSHA`.
    fn is_unknown_eval(&self) -> bool {
        match (self.rejection, &self.reply) {
            (Rejection::Unknown, Reply::Error(error)) => {
                error.code() == "ERR" && error.message().contains("EVAL")
            }
            _ => false,
        }
    }
}

/// The fault of a command that the server has answered without a change.
pub(crate) const NOT_EXECUTED: Fault = Fault::NotExecuted(Cause::new(CauseKind::Rejected));

/// Returns whether, and how, the reply to a first acquire or to its delete rejects the syntax.
fn first_acquire_rejection(reply: &Result<Reply, Fault>) -> Option<Rejection> {
    let Ok(Reply::Error(error)) = reply else {
        return None;
    };

    // Without permission for the key, no other syntax would work.
    let is_forbidden = ErrorClass::of(error.code()) == ErrorClass::Forbidden;
    if is_forbidden && is_about_key(error.message()) {
        return None;
    }

    // After an unknown error the key may be set. Another try is as safe as that of a release,
    // because the delete that comes first removes the key.
    Rejection::of(Role::Release, reply)
}

/// Removes the message of an error that repeats the token, because errors are logged.
#[inline]
fn hide_token(reply: &mut Result<Reply, Fault>, request: &Request) {
    if let (Ok(Reply::Error(error)), Some(token)) = (reply, request.token)
        && error.message().contains(token.to_hex().as_str())
    {
        *error = ServerError::new(error.code(), "");
    }
}

#[cfg(test)]
#[path = "negotiation_tests.rs"]
mod tests;
