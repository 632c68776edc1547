use Syntax::{DelEx, DelIfEq, Eval, EvalSha, SetIfEq, SetNx};
use redlock_core::{Cause, CauseKind, ServerError};

use super::*;
use crate::redis::testing::{delete, extend, fenced, set};
use crate::request::Request;

fn error(code: &str, message: &str) -> Result<Reply, Fault> {
    Ok(Reply::Error(ServerError::new(code, message)))
}

fn lost() -> Result<Reply, Fault> {
    Err(Fault::Unknown(Cause::new(CauseKind::Disconnected)))
}

/// The order in which the syntaxes would be tried.
fn order(capabilities: &Capabilities, request: &Request) -> Vec<Syntax> {
    let mut tried = SyntaxSet::EMPTY;
    let next = || {
        let syntax = capabilities.best(request.description, tried)?;
        tried.insert(syntax);
        Some(syntax)
    };
    std::iter::from_fn(next).collect()
}

fn learn(
    capabilities: &mut Capabilities,
    request: &Request,
    syntax: Syntax,
    reply: &Result<Reply, Fault>,
) {
    capabilities.learn(
        request.description,
        syntax,
        reply,
        Rejection::of(request.role, reply),
    );
}

#[test]
fn script_is_sent_in_full_until_the_server_has_it() {
    let mut capabilities = Capabilities::default();
    for request in [delete(1, 0), extend(1, 0), fenced(1, 0)] {
        assert_eq!(order(&capabilities, &request)[0], Eval);
        learn(&mut capabilities, &request, Eval, &Ok(Reply::Int(0)));
        assert_eq!(order(&capabilities, &request)[..2], [EvalSha, Eval]);
        learn(&mut capabilities, &request, EvalSha, &Ok(Reply::Int(0)));
        assert_eq!(
            order(&capabilities.for_next_connection(), &request)[0],
            Eval,
            "on another connection"
        );
    }
    // A server forgets all scripts together.
    learn(
        &mut capabilities,
        &delete(1, 0),
        EvalSha,
        &error("NOSCRIPT", ""),
    );
    assert_eq!(order(&capabilities, &extend(1, 0))[0], Eval);

    let mut several = Capabilities::of_several_servers();
    learn(&mut several, &delete(1, 0), Eval, &Ok(Reply::Int(1)));
    assert_eq!(
        order(&several, &delete(1, 0))[0],
        Eval,
        "other servers may not have the script"
    );
}

#[test]
fn acquire_is_a_set_or_a_script() {
    let capabilities = Capabilities::default();
    assert_eq!(order(&capabilities, &set(1, 0)), [SetNx]);
    assert_eq!(order(&capabilities, &fenced(1, 0)), [Eval, EvalSha]);
}

/// Every syntax is tried once, whatever is known.
#[test]
fn accepted_syntax_comes_first_and_rejected_last() {
    let (delete, extend) = (delete(1, 0), extend(1, 0));
    let unknown = error("ERR", "unknown command");
    let mut capabilities = Capabilities::default();
    learn(&mut capabilities, &delete, Eval, &error("NOPERM", ""));
    assert_eq!(
        order(&capabilities, &delete),
        [DelIfEq, DelEx, Eval, EvalSha]
    );
    learn(&mut capabilities, &delete, DelIfEq, &unknown);
    learn(&mut capabilities, &delete, DelEx, &Ok(Reply::Int(0)));
    assert_eq!(
        order(&capabilities, &delete),
        [DelEx, Eval, EvalSha, DelIfEq]
    );
    assert_eq!(order(&capabilities, &extend), [SetIfEq, Eval, EvalSha]);
    let mut next = capabilities.for_next_connection();
    assert_eq!(order(&next, &delete)[0], DelEx);

    // Another server is there, or other permissions were granted.
    learn(&mut next, &delete, DelEx, &unknown);
    learn(&mut next, &delete, Eval, &Ok(Reply::Int(1)));
    assert_eq!(order(&next, &delete), [EvalSha, Eval, DelIfEq, DelEx]);
}

#[test]
fn user_may_have_only_one_of_the_rights_to_scripts() {
    let request = delete(1, 0);
    let mut capabilities = Capabilities::default();
    learn(&mut capabilities, &request, Eval, &Ok(Reply::Int(1)));
    learn(&mut capabilities, &request, EvalSha, &error("NOPERM", ""));
    assert_eq!(order(&capabilities, &request)[0], Eval);

    let mut capabilities = Capabilities::default();
    learn(&mut capabilities, &request, Eval, &error("NOPERM", ""));
    learn(&mut capabilities, &request, EvalSha, &Ok(Reply::Int(1)));
    assert_eq!(order(&capabilities, &request)[0], EvalSha);
}

/// Some proxies close the connection at a command that they do not know. But connections break for
/// other reasons too.
#[test]
fn broken_connection_counts_against_a_syntax_that_was_never_accepted() {
    let request = delete(1, 0);
    let mut capabilities = Capabilities::default();
    let unsent = Err(Fault::NotExecuted(Cause::new(CauseKind::Disconnected)));
    learn(&mut capabilities, &request, Eval, &unsent);
    assert_eq!(order(&capabilities, &request)[0], Eval);
    learn(&mut capabilities, &request, Eval, &lost());
    assert_eq!(
        order(&capabilities, &request),
        [EvalSha, DelIfEq, DelEx, Eval]
    );

    learn(&mut capabilities, &request, Eval, &Ok(Reply::Int(0)));
    learn(&mut capabilities, &request, Eval, &lost());
    assert_eq!(order(&capabilities, &request)[0], Eval);
}

#[test]
fn server_state_counts_against_no_syntax() {
    let request = delete(1, 0);
    let mut capabilities = Capabilities::default();
    for code in [
        "LOADING",
        "READONLY",
        "MASTERDOWN",
        "NOAUTH",
        "BUSY",
        "CLUSTERDOWN",
        "MOVED",
        "WRONGTYPE",
    ] {
        learn(&mut capabilities, &request, Eval, &error(code, "for now"));
        assert_eq!(
            order(&capabilities, &request),
            [Eval, EvalSha, DelIfEq, DelEx],
            "{code}"
        );
    }
    // Nor does an unknown error, once the syntax was accepted.
    learn(&mut capabilities, &request, Eval, &Ok(Reply::Int(0)));
    learn(&mut capabilities, &request, EvalSha, &Ok(Reply::Int(0)));
    learn(
        &mut capabilities,
        &request,
        EvalSha,
        &error("ERR", "whatever"),
    );
    assert_eq!(order(&capabilities, &request)[0], EvalSha);
}

#[test]
fn delifeq_is_known_by_its_own_replies_on_the_same_connection() {
    let (delete, extend) = (delete(1, 0), extend(1, 0));
    let mut capabilities = Capabilities::default();
    for (syntax, reply) in [
        (DelEx, Ok(Reply::Int(1))),
        (Eval, Ok(Reply::Int(1))),
        (DelIfEq, Ok(Reply::Ok)),
        (DelIfEq, error("NOPERM", "no")),
        (DelIfEq, error("LOADING", "")),
    ] {
        learn(&mut capabilities, &delete, syntax, &reply);
        assert_eq!(capabilities.has_delifeq(), None, "{syntax:?} {reply:?}");
    }
    learn(&mut capabilities, &delete, DelIfEq, &Ok(Reply::Int(0)));
    assert_eq!(
        (
            capabilities.has_delifeq(),
            capabilities.for_next_connection().has_delifeq()
        ),
        (Some(true), None)
    );
    // The connection may lead to another server.
    learn(&mut capabilities, &extend, SetIfEq, &lost());
    assert_eq!(capabilities.has_delifeq(), None);
    capabilities.learn_from_delifeq(&error(
        "ERR",
        "wrong number of arguments for 'delifeq' command",
    ));
    assert_eq!(capabilities.has_delifeq(), Some(true));
    capabilities.learn_from_delifeq(&error("ERR", "unknown command 'DELIFEQ'"));
    assert_eq!(capabilities.has_delifeq(), Some(false));
}
