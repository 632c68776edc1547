//! Sends one command in another syntax while the server rejects it.

use redlock_core::{Cause, CauseKind, ErrorClass, Fault, Reply, ServerError};

use super::encode::{encode, encode_joined};
use super::info::{monitored, sentinel_cause};
use super::packed::PackedPipeline;
use super::rejection::{Rejection, is_about_key};
use super::reply;
use super::syntax::Capabilities;
use crate::request::description::{DELETE, SET, Syntax};
use crate::request::{Request, Role, script_fault};

/// Chooses what to send for one command: its most promising syntax, and the others as long as the server rejects them.
/// It knows no connection: the caller sends [`pack`](Self::pack) and passes the reply to [`on_reply`](Self::on_reply).
#[derive(Debug)]
pub(crate) struct SyntaxFallback {
    step: FallbackStep,
    /// The syntaxes that were sent, or must not be.
    tried: u8,
    /// It was sent by its digest behind the text of another request. That is tried once.
    has_followed_text: bool,
    /// The rejection so far that says most, with its reply.
    rejected: Option<Box<(Rejection, Reply)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FallbackStep {
    /// Send the command in this syntax.
    Send(Syntax),
    /// Ask whether the server has `DELIFEQ`, and so survives [`Syntax::SetIfEq`].
    Probe,
    /// Before an acquire, send the delete of its token in this syntax: it shows whether the lease could be released.
    Check(Syntax),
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

impl SyntaxFallback {
    #[inline]
    pub(crate) fn new(capabilities: &Capabilities, request: &Request) -> Self {
        let mut fallback = Self {
            step: FallbackStep::Send(Syntax::Eval),
            tried: 0,
            has_followed_text: false,
            rejected: None,
        };
        if *request.description != SET {
            fallback.next(capabilities, request);
        } else if capabilities.can_release() {
            fallback.step = FallbackStep::Send(Syntax::SetNx);
        }
        fallback
    }

    /// Lets the calls of a queue's script share one text. Call it before the request is packed.
    ///
    /// A server executes the commands of a connection in order, so a digest may follow the text before that has a reply.
    /// Otherwise each call of a burst would carry the text, on a new connection and after `NOSCRIPT`.
    #[inline]
    pub(crate) fn share_text(&mut self, capabilities: &mut Capabilities, request: &Request) {
        if self.step != FallbackStep::Send(Syntax::Eval) || !request.description.is_of_queue() {
            return;
        }
        let was_missing = self
            .rejected
            .as_ref()
            .is_some_and(|rejected| is_missing_script(&rejected.1));
        if was_missing && !self.has_followed_text && capabilities.has_script(request.description) {
            (self.step, self.has_followed_text) = (FallbackStep::Send(Syntax::EvalSha), true);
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
        let syntax = if let FallbackStep::Send(syntax) = self.step {
            syntax
        } else {
            Syntax::Eval
        };
        encode_joined(first, others, syntax, out);
    }

    /// Appends the command to send next.
    pub(crate) fn pack(&self, request: &Request, out: &mut PackedPipeline) {
        match self.step {
            FallbackStep::Send(syntax) => encode(request, syntax, out),
            FallbackStep::Probe => out.push([b"DELIFEQ"], 0),
            FallbackStep::Role => out.push([b"ROLE"], 0),
            FallbackStep::Check(syntax) => encode(&request.to_delete(), syntax, out),
        }
    }

    /// Takes the reply to what was sent last. `may_resend` says whether the request may still be sent behind those
    /// that have followed it.
    #[inline]
    pub(crate) fn on_reply(
        &mut self,
        capabilities: &mut Capabilities,
        request: &Request,
        may_resend: impl FnOnce() -> bool,
        reply: Result<Reply, Fault>,
    ) -> Next {
        let syntax = match self.step {
            FallbackStep::Send(syntax @ Syntax::Eval) | FallbackStep::Check(syntax)
                if *request.description == SET =>
            {
                return self.on_first_acquire(capabilities, request, syntax, may_resend, reply);
            }
            FallbackStep::Send(syntax) | FallbackStep::Check(syntax) => syntax,
            FallbackStep::Role => {
                return match reply.ok().filter(|role| monitored(role).is_some()) {
                    Some(role) => Next::Done(Err(Fault::NotExecuted(sentinel_cause(&role)))),
                    None => self.give_up(request, NOT_EXECUTED),
                };
            }
            // If the probe has no reply, its fault is the result. With the rejection of an earlier syntax instead, a
            // release would not be sent again.
            FallbackStep::Probe if reply.is_err() => return Next::Done(reply),
            FallbackStep::Probe => {
                capabilities.learn_from_probe(&reply);
                if capabilities.has_delifeq() != Some(true) {
                    self.tried |= Syntax::SetIfEq as u8;
                }
                return self.next_or_rejected(capabilities, request, NOT_EXECUTED);
            }
        };
        let mut reply = if syntax == Syntax::SetIfEq {
            reply.map(reply::of_set_if_equal)
        } else {
            reply
        };
        let rejection = Rejection::of(request.role, &reply);
        capabilities.learn(request.description, syntax, &reply, rejection);
        hide_token(&mut reply, request);
        let (rejection, reply) = match (rejection.filter(|_| may_resend()), reply) {
            (Some(rejection), Ok(reply)) => (rejection, reply),
            (_, reply) => return Next::Done(reply),
        };
        let fault = fault_of(rejection, &reply);
        let is_missing_script = is_missing_script(&reply);
        self.tried |= syntax as u8;
        if self
            .rejected
            .as_ref()
            .is_none_or(|known| known.0 < rejection)
        {
            self.rejected = Some(Box::new((rejection, reply)));
        }
        if is_missing_script && syntax == Syntax::EvalSha && self.tried & Syntax::Eval as u8 == 0 {
            self.step = FallbackStep::Send(Syntax::Eval);
            return Next::Again(fault);
        }
        self.next_or_rejected(capabilities, request, fault)
    }

    /// Does the same for the first acquire at a node, which is sent as a script. Where scripts are rejected, a plain
    /// `SET` follows if the server has another way to release the lease.
    fn on_first_acquire(
        &mut self,
        capabilities: &mut Capabilities,
        request: &Request,
        syntax: Syntax,
        may_resend: impl FnOnce() -> bool,
        mut reply: Result<Reply, Fault>,
    ) -> Next {
        let is_check = self.step == FallbackStep::Check(syntax);
        let rejection = match &reply {
            Ok(Reply::Error(error))
                if ErrorClass::of(error.code()) == ErrorClass::Forbidden
                    && is_about_key(error.message()) =>
            {
                None
            }
            // After an unknown error the key may be set. Another try is safe all the same, because the check that comes
            // first deletes the key.
            Ok(Reply::Error(_)) => Rejection::of(Role::Release, &reply),
            _ => None,
        };
        capabilities.learn(
            if is_check { &DELETE } else { &SET },
            syntax,
            &reply,
            rejection,
        );
        hide_token(&mut reply, request);
        let (Some(rejection), Ok(rejected)) = (rejection, &reply) else {
            if is_check && matches!(reply, Ok(Reply::Int(_))) {
                self.step = FallbackStep::Send(Syntax::SetNx);
                let too_late = Fault::NotExecuted(Cause::new(CauseKind::Timeout));
                return if may_resend() {
                    Next::Again(NOT_EXECUTED)
                } else {
                    Next::Done(Err(too_late))
                };
            }
            return Next::Done(reply);
        };
        if is_check || rejection != Rejection::Unclear {
            self.tried |= syntax as u8;
        }
        // The first rejection, that of the script, is kept: it helps the user more than "unknown command" for a later
        // syntax.
        let first = self
            .rejected
            .get_or_insert_with(|| Box::new((rejection, rejected.clone())));
        if let Some(syntax) = capabilities
            .best(&DELETE, self.tried)
            .filter(|_| may_resend())
        {
            self.step = FallbackStep::Check(syntax);
            return Next::Again(fault_of(first.0, &first.1));
        }
        self.give_up(request, NOT_EXECUTED)
    }

    /// Returns why the server takes no syntax. One that knows no `EVAL` is first asked whether it is a sentinel.
    fn give_up(&mut self, request: &Request, fault: Fault) -> Next {
        let Some((rejection, reply)) = self.rejected.as_deref() else {
            return Next::Done(Err(fault));
        };
        match (rejection, reply) {
            (Rejection::Unknown, Reply::Error(error))
                if self.step != FallbackStep::Role
                    && matches!(request.role, Role::Acquire | Role::Other)
                    && error.message().contains("EVAL")
                    && error.code() == "ERR" =>
            {
                self.step = FallbackStep::Role;
                Next::Again(fault)
            }
            (Rejection::Unknown | Rejection::Forbidden, Reply::Error(error))
                if *request.description == SET =>
            {
                let detail = format!("{} {}", error.code(), error.message());
                Next::Done(Err(Fault::NotExecuted(Cause::with_detail(
                    CauseKind::NoScripts,
                    detail,
                ))))
            }
            // An unknown error is shown as it is.
            (_, reply) => Next::Done(Ok(reply.clone())),
        }
    }

    /// Goes on to the next syntax, or returns why the server takes none.
    fn next_or_rejected(
        &mut self,
        capabilities: &Capabilities,
        request: &Request,
        fault: Fault,
    ) -> Next {
        if self.next(capabilities, request) {
            return Next::Again(fault);
        }
        // The rejection of a plain `SET` says nothing about scripts.
        if *request.description == SET {
            return Next::Done(self.rejected.take().map(|rejected| rejected.1).ok_or(fault));
        }
        self.give_up(request, fault)
    }

    /// Goes on to the next syntax. Returns false if there is none.
    fn next(&mut self, capabilities: &Capabilities, request: &Request) -> bool {
        if capabilities.has_delifeq() == Some(false) {
            // On a server without `DELIFEQ`, `SET ... IFEQ` can cause a crash: see `syntax.rs`.
            self.tried |= Syntax::SetIfEq as u8;
        }
        self.step = match capabilities.best(request.description, self.tried) {
            Some(Syntax::SetIfEq) if capabilities.has_delifeq().is_none() => FallbackStep::Probe,
            Some(syntax) => FallbackStep::Send(syntax),
            None => return false,
        };
        true
    }
}

/// The fault of a command that the server has answered without a change.
pub(crate) const NOT_EXECUTED: Fault = Fault::NotExecuted(Cause::new(CauseKind::Rejected));

fn is_missing_script(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if ErrorClass::of(error.code()) == ErrorClass::NoScript)
}

fn fault_of(rejection: Rejection, reply: &Reply) -> Fault {
    match (rejection, reply) {
        (Rejection::Unknown | Rejection::Forbidden, _) => NOT_EXECUTED,
        (Rejection::Unclear, Reply::Error(error)) => script_fault(error.clone()),
        (Rejection::Unclear, _) => Fault::Unknown(Cause::new(CauseKind::UnexpectedReply)),
    }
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
#[path = "syntax_fallback_tests.rs"]
mod tests;
