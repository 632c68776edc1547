use std::assert_matches;

use redlock_core::{Cause, CauseKind, ServerError};

use super::*;
use crate::redis::testing::{delete, extend, fenced, packed_words, set};
use crate::request::Request;

fn error(code: &str, message: &str) -> Result<Reply, Fault> {
    Ok(Reply::Error(ServerError::new(code, message)))
}

fn unknown_command() -> Result<Reply, Fault> {
    error("ERR", "unknown command 'X'")
}

fn broken() -> Result<Reply, Fault> {
    Err(Fault::Unknown(Cause::new(CauseKind::Disconnected)))
}

/// Passes the replies one after the other. Returns the verbs that were sent, and the outcome.
fn play(
    capabilities: &mut Capabilities,
    command: &Request,
    replies: &[Result<Reply, Fault>],
) -> (Vec<String>, Option<Result<Reply, Fault>>) {
    let mut syntax = SyntaxNegotiation::new(capabilities, command);
    let mut sent = Vec::new();
    for reply in replies {
        sent.push(packed_words(|out| syntax.pack(command, out)).remove(0));
        if let Next::Done(outcome) = syntax.on_reply(capabilities, command, || true, reply.clone())
        {
            return (sent, Some(outcome));
        }
    }
    (sent, None)
}

#[test]
fn unknown_reply_to_delifeq_ends_the_negotiation() {
    let forbidden = error("NOPERM", "no right to run 'eval'");
    let nonsense = [
        Ok(Reply::Nil),
        Ok(Reply::Int(7)),
        error("ERR", "never heard of it"),
        forbidden.clone(),
    ];
    for reply in nonsense {
        let replies = [
            forbidden.clone(),
            reply.clone(),
            unknown_command(),
            Ok(Reply::Int(1)),
        ];
        let (sent, outcome) = play(&mut Capabilities::default(), &extend(1, 10), &replies);
        assert_eq!(sent, ["EVAL", "DELIFEQ", "EVALSHA"], "{reply:?}");
        assert_eq!(outcome, Some(forbidden.clone()));
    }
}

#[test]
fn delifeq_without_a_reply_is_no_rejection() {
    let replies = [error("NOPERM", "no right to run 'eval'"), broken()];
    let (sent, outcome) = play(&mut Capabilities::default(), &extend(1, 10), &replies);
    assert_eq!(sent, ["EVAL", "DELIFEQ"]);
    assert_eq!(outcome, Some(broken()));
}

#[test]
fn server_that_rejects_everything_gets_each_syntax_once() {
    for (command, expected) in [
        (delete(1, 10), &["EVAL", "DELIFEQ", "DELEX", "EVALSHA"][..]),
        (extend(1, 10), &["EVAL", "DELIFEQ", "EVALSHA"]),
        (fenced(1, 10), &["EVAL", "EVALSHA"]),
    ] {
        let replies = vec![unknown_command(); 10];
        let (sent, outcome) = play(&mut Capabilities::default(), &command, &replies);
        assert_eq!(sent, expected);
        assert_eq!(outcome, Some(unknown_command()));
    }
}

#[test]
fn first_acquire_is_a_script_and_later_ones_are_not() {
    for reply in [Reply::Ok, Reply::Nil] {
        let mut capabilities = Capabilities::default();
        for verb in ["EVAL", "SET"] {
            let played = play(&mut capabilities, &set(1, 10), &[Ok(reply.clone())]);
            assert_eq!(played, (vec![verb.to_owned()], Some(Ok(reply.clone()))));
        }
    }
    // An error about the state of the server says nothing about scripts.
    let loading = error("LOADING", "Redis is loading the dataset in memory");
    let mut capabilities = Capabilities::default();
    for _ in 0..2 {
        assert_eq!(
            play(
                &mut capabilities,
                &set(1, 10),
                std::slice::from_ref(&loading)
            ),
            (vec!["EVAL".to_owned()], Some(loading.clone()))
        );
        assert_eq!(
            play(&mut capabilities, &set(1, 10), &[broken()]),
            (vec!["EVAL".to_owned()], Some(broken()))
        );
    }
}

#[test]
fn without_scripts_a_lease_is_acquired_if_it_can_be_released() {
    let forbidden = || {
        error(
            "NOPERM",
            "User a has no permissions to run the 'eval' command",
        )
    };
    let hosted = || error("ERR", "Command is not available: 'EVAL'");
    for (replies, expected) in [
        (
            vec![forbidden(), Ok(Reply::Int(0)), Ok(Reply::Ok)],
            &["EVAL", "DELIFEQ", "SET"][..],
        ),
        (
            vec![
                unknown_command(),
                unknown_command(),
                Ok(Reply::Int(0)),
                Ok(Reply::Ok),
            ],
            &["EVAL", "DELIFEQ", "DELEX", "SET"],
        ),
        // The user may run scripts that the server has.
        (
            vec![
                forbidden(),
                unknown_command(),
                unknown_command(),
                Ok(Reply::Int(0)),
                Ok(Reply::Ok),
            ],
            &["EVAL", "DELIFEQ", "DELEX", "EVALSHA", "SET"],
        ),
        // The key may have been set, and is deleted then.
        (
            vec![hosted(), Ok(Reply::Int(1)), Ok(Reply::Ok)],
            &["EVAL", "DELIFEQ", "SET"],
        ),
    ] {
        let mut capabilities = Capabilities::default();
        let (sent, outcome) = play(&mut capabilities, &set(1, 10), &replies);
        assert_eq!(
            (&*sent, outcome),
            (
                &*expected.iter().map(ToString::to_string).collect::<Vec<_>>(),
                Some(Ok(Reply::Ok))
            )
        );
        assert_eq!(
            play(&mut capabilities, &set(2, 10), &[Ok(Reply::Ok)]).0,
            ["SET"],
            "known by then"
        );
    }
}

#[test]
fn lease_that_cannot_be_released_is_not_acquired() {
    for (refusal, detail) in [
        (
            error(
                "NOPERM",
                "User a has no permissions to run the 'eval' command",
            ),
            "NOPERM User a has no",
        ),
        (
            error("ERR", "unknown command 'EVAL'"),
            "ERR unknown command 'EVAL'",
        ),
    ] {
        let mut capabilities = Capabilities::default();
        // Permissions may be granted later, so each acquire asks again.
        for _ in 0..2 {
            let replies = [vec![refusal.clone()], vec![unknown_command(); 5]].concat();
            let (sent, outcome) = play(&mut capabilities, &set(1, 10), &replies);
            assert!(!sent.contains(&"SET".to_owned()), "{sent:?}");
            let Some(Err(Fault::NotExecuted(cause))) = outcome else {
                panic!("{outcome:?}")
            };
            assert_eq!(cause.kind(), CauseKind::NoScripts);
            assert!(cause.detail().unwrap().starts_with(detail), "{cause}");
        }
    }
    let hosted = error("ERR", "Command is not available: 'EVAL'");
    let replies = [vec![hosted.clone()], vec![unknown_command(); 5]].concat();
    let (sent, outcome) = play(&mut Capabilities::default(), &set(1, 10), &replies);
    assert_eq!(outcome, Some(hosted));
    assert!(!sent.contains(&"SET".to_owned()), "{sent:?}");
}

/// An error about the key, or a reply that no server sends, says nothing about scripts.
#[test]
fn other_replies_to_the_first_acquire_are_returned() {
    for reply in [
        error("NOPERM", "No permissions to access a key"),
        Ok(Reply::Int(7)),
        Ok(Reply::Array(vec![])),
    ] {
        let played = play(
            &mut Capabilities::default(),
            &set(1, 10),
            std::slice::from_ref(&reply),
        );
        assert_eq!(played, (vec!["EVAL".to_owned()], Some(reply)));
    }
}

#[test]
fn missing_script_is_sent_in_full() {
    let mut capabilities = Capabilities::default();
    for command in [delete(1, 10), extend(1, 10), fenced(1, 10)] {
        assert_eq!(
            play(&mut capabilities, &command, &[Ok(Reply::Int(1))]).0,
            ["EVAL"]
        );
        let replies = [error("NOSCRIPT", "No matching script"), Ok(Reply::Int(1))];
        assert_eq!(
            play(&mut capabilities, &command, &replies),
            (
                ["EVALSHA", "EVAL"].map(str::to_owned).to_vec(),
                Some(Ok(Reply::Int(1)))
            )
        );
    }
}

#[test]
fn reply_to_the_delete_is_not_taken_for_that_of_the_acquire() {
    let (capabilities, acquire) = (&mut Capabilities::default(), set(1, 10));
    let mut syntax = SyntaxNegotiation::new(capabilities, &acquire);
    syntax.on_reply(capabilities, &acquire, || true, unknown_command());
    let next = syntax.on_reply(capabilities, &acquire, || false, Ok(Reply::Int(0)));
    assert_matches!(next, Next::Done(Err(Fault::NotExecuted(_))));
}

#[test]
fn broken_connection_ends_the_negotiation() {
    let (sent, outcome) = play(
        &mut Capabilities::default(),
        &delete(1, 10),
        &[broken(), Ok(Reply::Int(1))],
    );
    assert_eq!((sent.len(), outcome), (1, Some(broken())));
}

#[test]
fn native_delete_follows_a_check_and_gives_way_to_a_refusal() {
    let release = delete(1, 10);
    let deleted = || Ok(Reply::Int(1));

    for (checked, later) in [(1, "EVALSHA"), (3, "DELEX")] {
        let capabilities = &mut Capabilities::default();
        capabilities.offer_native_delete(Syntax::DelEx);

        for (reply, verb) in [(1, "EVAL"), (checked, "EVAL"), (1, later)] {
            let (sent, outcome) = play(capabilities, &release, &[Ok(Reply::Int(reply))]);
            assert_eq!((&*sent[0], outcome), (verb, Some(deleted())));
        }

        let (sent, outcome) = play(capabilities, &release, &[unknown_command(), deleted()]);
        assert_eq!((&*sent[0], outcome), (later, Some(deleted())));
        assert_ne!(play(capabilities, &release, &[deleted()]).0, [later]);
    }
}
