//! Servers that accept scripts, servers that accept compare commands instead, and servers whose
//! permissions change.

use std::assert_matches;

use super::*;
use crate::redis::testing::token;
use crate::request::Request;

/// The syntaxes that a server accepts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Takes {
    set_ifeq: bool,
    delifeq: bool,
    delex: bool,
    scripts: bool,
}

pub(super) const OLD: Takes = Takes {
    set_ifeq: false,
    delifeq: false,
    delex: false,
    scripts: true,
};
const VALKEY_8_1: Takes = Takes {
    set_ifeq: true,
    ..OLD
};
const VALKEY_9: Takes = Takes {
    delifeq: true,
    ..VALKEY_8_1
};
const REDIS_8_4: Takes = Takes {
    delex: true,
    ..VALKEY_8_1
};

impl Takes {
    /// The same server with scripts forbidden.
    const fn without_scripts(self) -> Self {
        Self {
            scripts: false,
            ..self
        }
    }

    fn reply(self, words: &[String]) -> Value {
        let verb = words[0].as_str();
        let unknown = || {
            error_reply(&format!(
                "ERR unknown command '{verb}', with args beginning with: 'k' "
            ))
        };
        match verb {
            "SET" if words[3] == "NX" => Value::Okay,
            "SET" if self.set_ifeq => Value::Okay,
            "SET" => error_reply("ERR syntax error"),
            "DELIFEQ" if self.delifeq && words.len() == 1 => {
                error_reply("ERR wrong number of arguments for 'delifeq' command")
            }
            "DELIFEQ" if self.delifeq => Value::Int(1),
            "DELEX" if self.delex => Value::Int(1),
            "EVAL" | "EVALSHA" if self.scripts => Value::Int(1),
            "EVAL" | "EVALSHA" => {
                error_reply("NOPERM User u has no permissions to run the 'eval' command")
            }
            _ => unknown(),
        }
    }
}

/// Sends a command on this connection, to a server that accepts these syntaxes. Returns the result
/// and the commands that the server has received.
async fn ask(
    (server, node): &(FakeServer, Arc<ManagedConnection<FakeServer>>),
    connection: usize,
    takes: Takes,
    command: &Request,
) -> (Result<Reply, Fault>, Vec<String>) {
    let before = server.calls(connection).len();
    let sent = send(node, command).await;
    for call in before.. {
        server.reply(
            connection,
            call,
            Ok(takes.reply(&server.words(connection, call))),
        );
        settle().await;
        if sent.is_finished() {
            break;
        }
        assert!(
            server.calls(connection).len() > call + 1,
            "the command has no result, and was not sent again"
        );
    }
    (
        sent.await.unwrap(),
        server.calls(connection)[before..].to_vec(),
    )
}

/// The same for a command that succeeds. Returns the commands that the server has received.
pub(super) async fn done(
    rig: &(FakeServer, Arc<ManagedConnection<FakeServer>>),
    connection: usize,
    takes: Takes,
    command: &Request,
) -> Vec<String> {
    let (reply, calls) = ask(rig, connection, takes, command).await;
    assert_eq!(reply, Ok(Reply::Int(1)), "{calls:?}");
    calls
}

/// Breaks this connection while a command is in flight.
async fn lose(
    (server, node): &(FakeServer, Arc<ManagedConnection<FakeServer>>),
    connection: usize,
) {
    let lost = send(node, &set(2, 1_000_000)).await;
    server.hang_up(connection);
    settle().await;
    lost.await.unwrap().unwrap_err();
}

/// `DELIFEQ` without arguments shows whether the server has the command, and deletes nothing.
#[tokio::test(start_paused = true)]
async fn extension_before_the_first_release_asks_for_delifeq_once() {
    let (delete, extend) = (delete(1, 1_000_000), extend(1, 1_000_000));
    let (rig, takes) = (rig([]), VALKEY_9.without_scripts());
    assert_eq!(
        done(&rig, 0, takes, &extend).await,
        ["EVAL 01", "DELIFEQ -", "SETIFEQ 01"]
    );
    assert_eq!(done(&rig, 0, takes, &extend).await, ["SETIFEQ 01"]);
    assert_eq!(done(&rig, 0, takes, &delete).await, ["DELIFEQ 01"]);
    lose(&rig, 0).await;
    assert_eq!(
        done(&rig, 1, takes, &extend).await,
        ["DELIFEQ -", "SETIFEQ 01"]
    );
}

/// `SET` with `IFEQ` corrupts the memory of some Redis versions without `DELIFEQ`.
#[tokio::test(start_paused = true)]
async fn set_if_equal_is_never_sent_to_a_server_without_delifeq() {
    let (delete, extend) = (delete(1, 1_000), extend(1, 1_000));
    for takes in [OLD, VALKEY_8_1, REDIS_8_4] {
        for takes in [takes, takes.without_scripts()] {
            for order in [[&delete, &extend, &extend], [&extend, &delete, &extend]] {
                let rig = rig([]);
                for command in order {
                    let (reply, _) = ask(&rig, 0, takes, command).await;
                    let down = !takes.scripts && (command == &extend || !takes.delex);
                    match reply {
                        Ok(Reply::Error(error)) => {
                            assert!(down, "{error:?}");
                            assert_eq!(error.code(), "NOPERM", "{error:?}");
                        }
                        reply => {
                            assert!(!down, "{reply:?}");
                            assert_eq!(reply, Ok(Reply::Int(1)), "{reply:?}");
                        }
                    }
                }
                let calls = rig.0.calls(0);
                assert!(
                    !calls.contains(&"SETIFEQ 01".to_owned()),
                    "{takes:?}: {calls:?}"
                );
            }
        }
    }
    // The next connection may lead to another server, so it probes again.
    let rig = rig([]);
    done(&rig, 0, VALKEY_9.without_scripts(), &extend).await;
    lose(&rig, 0).await;
    assert_eq!(
        done(&rig, 1, REDIS_8_4, &extend).await,
        ["DELIFEQ -", "EVAL 01"]
    );
}

#[tokio::test(start_paused = true)]
async fn error_names_the_missing_right_and_later_commands_try_again() {
    let rig = rig([]);
    for takes in [OLD, VALKEY_8_1].map(Takes::without_scripts) {
        for _ in 0..2 {
            let (reply, mut calls) = ask(&rig, 0, takes, &delete(1, 1_000)).await;
            calls.sort();
            assert_eq!(calls, ["DELEX 01", "DELIFEQ 01", "EVAL 01", "EVALSHA 01"]);
            let denied = "User u has no permissions to run the 'eval' command";
            assert_eq!(reply, Ok(Reply::Error(ServerError::new("NOPERM", denied))));
        }
    }
    // The permission is granted.
    assert_eq!(done(&rig, 0, OLD, &delete(1, 1_000)).await, ["EVAL 01"]);
}

#[tokio::test(start_paused = true)]
async fn changed_rights_are_noticed() {
    let rig = rig([]);
    let (delete, extend) = (delete(1, 1_000), extend(1, 1_000));
    done(&rig, 0, OLD, &delete).await;
    done(&rig, 0, OLD, &extend).await;
    let now = VALKEY_9.without_scripts();
    assert_eq!(
        done(&rig, 0, now, &delete).await,
        ["EVALSHA 01", "EVAL 01", "DELIFEQ 01"]
    );
    assert_eq!(done(&rig, 0, now, &delete).await, ["DELIFEQ 01"]);
    assert_eq!(done(&rig, 0, now, &extend).await, ["SETIFEQ 01"]);
    let now = REDIS_8_4.without_scripts();
    assert_eq!(
        done(&rig, 0, now, &delete).await,
        ["DELIFEQ 01", "DELEX 01"]
    );
    assert_eq!(done(&rig, 0, OLD, &delete).await, ["DELEX 01", "EVAL 01"]);
}

#[tokio::test(start_paused = true)]
async fn replacing_connection_begins_with_the_known_syntax() {
    let (rig, takes) = (rig([]), REDIS_8_4.without_scripts());
    done(&rig, 0, takes, &delete(1, 1_000)).await;
    let readonly = send(&rig.1, &set(2, 1_000)).await;
    rig.0.reply(
        0,
        3,
        Ok(error_reply(
            "READONLY You can't write against a read only replica.",
        )),
    );
    settle().await;
    readonly.await.unwrap().unwrap();
    assert_eq!(done(&rig, 1, takes, &delete(1, 1_000)).await, ["DELEX 01"]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_first_commands_each_try_the_syntaxes() {
    let (rig, takes) = (rig([]), VALKEY_9.without_scripts());
    let first = send(&rig.1, &delete(1, 1_000)).await;
    let second = send(&rig.1, &delete(2, 1_000)).await;
    for call in 0..4 {
        let reply = takes.reply(&rig.0.words(0, call));
        rig.0.reply(0, call, Ok(reply));
        settle().await;
    }
    for sent in [first, second] {
        assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
    }
    assert_eq!(
        rig.0.calls(0),
        ["EVAL 01", "EVAL 02", "DELIFEQ 01", "DELIFEQ 02"]
    );
    assert_eq!(
        done(&rig, 0, takes, &delete(3, 1_000)).await,
        ["DELIFEQ 03"]
    );
}

/// Proxies and hosted servers have their own errors for unknown commands.
#[tokio::test(start_paused = true)]
async fn unknown_error_leads_to_the_next_syntax() {
    let odd = [
        error_reply("ERR Command is not available: 'EVAL'"),
        error_reply("unsupported command 'EVAL'"),
        error_reply("ERR command EVAL not support for your account"),
        Value::Okay,
        Value::Nil,
    ];
    for refusal in odd {
        for command in [delete(1, 1_000), extend(1, 1_000)] {
            let rig = rig([]);
            let sent = send(&rig.1, &command).await;
            rig.0.reply(0, 0, Ok(refusal.clone()));
            settle().await;
            let takes = VALKEY_9.without_scripts();
            for call in 1.. {
                rig.0.reply(0, call, Ok(takes.reply(&rig.0.words(0, call))));
                settle().await;
                if sent.is_finished() {
                    break;
                }
            }
            assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)), "{refusal:?}");
            assert_eq!(done(&rig, 0, takes, &command).await.len(), 1, "{refusal:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn key_of_another_type_is_not_ours_in_any_syntax() {
    let wrong_type = "WRONGTYPE Operation against a key holding the wrong kind of value";
    let of_delex = "ERR Key should be of string type if conditions are specified";
    let of_kvrocks = "ERR running script (call to f_39): @user_script:1: Invalid argument: WRONGTYPE Operation against a key";
    for (takes, command, line) in [
        (OLD, delete(1, 1_000), wrong_type),
        (OLD, extend(1, 1_000), wrong_type),
        (OLD, delete(1, 1_000), of_kvrocks),
        (VALKEY_9.without_scripts(), delete(1, 1_000), wrong_type),
        (VALKEY_9.without_scripts(), extend(1, 1_000), wrong_type),
        (REDIS_8_4.without_scripts(), delete(1, 1_000), of_delex),
    ] {
        let rig = rig([]);
        done(&rig, 0, takes, &command).await;

        let sent = send(&rig.1, &command).await;
        let call = rig.0.calls(0).len() - 1;
        rig.0.reply(0, call, Ok(error_reply(line)));

        let vote = redlock_core::interpret(&command.to_command().0.intent, sent.await.unwrap());
        assert_eq!(vote, redlock_core::Vote::No, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn extension_succeeds_only_with_the_reply_of_its_own_syntax() {
    let trouble = error_reply("BUSY any");
    for (takes, yes, no, odd) in [
        (
            VALKEY_9.without_scripts(),
            Value::Okay,
            Value::Nil,
            [Value::Int(1), Value::Int(0), trouble.clone()],
        ),
        (
            OLD,
            Value::Int(1),
            Value::Int(0),
            [Value::Okay, Value::Nil, trouble],
        ),
    ] {
        let rig = rig([]);
        done(&rig, 0, takes, &extend(1, 1_000)).await;
        let served = async |value: Value| {
            let sent = send(&rig.1, &extend(1, 1_000)).await;
            rig.0.reply(0, rig.0.calls(0).len() - 1, Ok(value));
            settle().await;
            while !sent.is_finished() {
                rig.0.reply(
                    0,
                    rig.0.calls(0).len() - 1,
                    Ok(error_reply("ERR unknown command")),
                );
                settle().await;
            }
            redlock_core::interpret(&extend(1, 0).to_command().0.intent, sent.await.unwrap())
        };
        assert_eq!(served(yes).await, redlock_core::Vote::Yes(None));
        assert_eq!(served(no).await, redlock_core::Vote::No);
        for value in odd {
            let vote = served(value.clone()).await;
            assert_matches!(vote, redlock_core::Vote::Fault(_), "{value:?}: {vote:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rejection_does_not_show_the_token() {
    let rig = rig([]);
    let hex = token(1).to_hex().as_str().to_owned();
    let lines = [
        format!("ERR unknown command `EVAL`, with args beginning with: `k`, `{hex}`, "),
        format!("ERR unknown command 'DELIFEQ', with args beginning with: 'k' '{hex}' "),
        format!("ERR unknown command 'DELEX', with args beginning with: 'k' 'IFEQ' '{hex}' "),
        format!("NOPERM who is {hex}?"),
    ];
    let sent = send(&rig.1, &delete(1, 1_000)).await;
    for (call, line) in lines.iter().enumerate() {
        rig.0.reply(0, call, Ok(error_reply(line)));
        settle().await;
    }
    assert_eq!(
        sent.await.unwrap(),
        Ok(Reply::Error(ServerError::new("NOPERM", "")))
    );
}

/// Some proxies close the connection at a command that they do not know.
#[tokio::test(start_paused = true)]
async fn connection_closed_at_a_syntax_leads_to_the_next_syntax() {
    let (rig, takes) = (rig([]), VALKEY_9.without_scripts());
    // The server replies, and has accepted no syntax yet.
    let busy = send(&rig.1, &set(99, 1_000_000)).await;
    rig.0
        .reply(0, 0, Ok(error_reply("BUSY Redis is busy running a script")));
    assert_matches!(busy.await.unwrap(), Ok(Reply::Error(_)));
    let extended = send(&rig.1, &extend(1, 1_000_000)).await;
    assert_eq!(rig.0.calls(0)[1..], ["EVAL 01"]);
    rig.0.hang_up(0);
    settle().await;
    // It is not repeated: the first copy could still arrive, and shorten a later extension.
    assert_matches!(extended.await.unwrap(), Err(Fault::Unknown(_)));
    let extended = send(&rig.1, &extend(1, 1_000_000)).await;
    assert_eq!(rig.0.calls(1), ["EVALSHA 01"]);
    rig.0.hang_up(1);
    settle().await;
    assert_matches!(extended.await.unwrap(), Err(Fault::Unknown(_)));
    after(100).await;
    assert_eq!(
        done(&rig, 2, takes, &extend(1, 1_000_000)).await,
        ["DELIFEQ -", "SETIFEQ 01"]
    );
    assert_eq!(
        done(&rig, 2, takes, &delete(1, 1_000_000)).await,
        ["DELIFEQ 01"]
    );
}

/// After a reply that shows nothing, the next extension probes again.
#[tokio::test(start_paused = true)]
async fn unclear_reply_to_delifeq_is_ignored() {
    for reply in [
        error_reply("LOADING"),
        error_reply("NOPERM no"),
        error_reply("ERR any"),
        Value::Int(0),
        Value::Okay,
        Value::Nil,
    ] {
        let (rig, takes) = (rig([]), VALKEY_9.without_scripts());
        let sent = send(&rig.1, &extend(1, 1_000)).await;
        for reply in [error_reply("NOPERM no"), reply.clone(), Value::Int(1)] {
            rig.0.reply(0, rig.0.calls(0).len() - 1, Ok(reply));
            settle().await;
        }
        assert_eq!(sent.await.unwrap(), Ok(Reply::Int(1)));
        assert_eq!(
            rig.0.calls(0),
            ["EVAL 01", "DELIFEQ -", "EVALSHA 01"],
            "{reply:?}"
        );
        let (_, calls) = ask(&rig, 0, takes, &extend(1, 1_000)).await;
        assert_eq!(calls, ["EVALSHA 01", "DELIFEQ -", "SETIFEQ 01"]);
    }
}
