//! Interprets the replies of nodes.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use core::str;

use super::error_codes::{Written, meaning};
use super::intent::Kind;
use crate::cause::{Cause, CauseKind};
use crate::command::{Fault, Intent};
use crate::token::FencingToken;

/// A reply of a node, in the types of the Redis protocol (RESP2 and RESP3).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Reply {
    /// Nil, in any encoding.
    Nil,
    /// The status `OK`.
    Ok,
    /// Any other status.
    Status(Box<str>),
    /// An integer.
    Int(i64),
    /// A bulk or verbatim string.
    Text(Box<[u8]>),
    /// An array, set or push. A map is an array in which keys and values alternate.
    Array(Vec<Self>),
    /// A boolean (RESP3 only).
    Bool(bool),
    /// An error of the server.
    Error(ServerError),
    /// Any other type, such as a double or a big number. No intent has such a reply.
    Other,
}

impl Reply {
    /// Returns which key prevented the acquire of several, counted from 0 in the order of
    /// [`CommandExtras::resources`](crate::CommandExtras::resources).
    #[must_use]
    pub fn taken_key(&self) -> Option<usize> {
        match self {
            Self::Array(replies) => match replies[..] {
                [Self::Int(place)] => usize::try_from(place).ok()?.checked_sub(1),
                _ => None,
            },
            _ => None,
        }
    }
}

/// An error reply of a server: the code at its beginning, and the rest of the line.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerError {
    code: Box<str>,
    message: Box<str>,
}

impl ServerError {
    /// Creates the error `-code message`.
    #[must_use]
    pub fn new(code: impl Into<Box<str>>, message: impl Into<Box<str>>) -> Self {
        Self {
            code: code.into(),
            message: message.into(),
        }
    }

    /// Returns the code (`READONLY`, `OOM`, `ERR`, ...).
    #[must_use]
    pub fn code(&self) -> &str {
        &self.code
    }

    /// Returns the text after the code.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Converts the error into a fault, for a command with this intent.
    ///
    /// Only the code decides. Codes with which a server refuses a command before it runs mean "not
    /// executed". An error inside a script may follow a write, and Redis does not undo writes.
    #[must_use]
    pub fn into_fault(self, intent: &Intent) -> Fault {
        self.into_fault_of(intent.kind())
    }

    /// Classifies the error. For our own crates, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn to_cause(&self) -> Cause {
        Cause::with_detail(
            CauseKind::Server,
            format!("{} {}", self.code, self.message).trim_end_matches(' '),
        )
    }

    /// Returns whether a command or a script has found a key of another type. For our own crates,
    /// and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_wrong_type(&self) -> bool {
        match self.code() {
            "WRONGTYPE" => true,
            "ERR" => {
                // Redis 6 and Kvrocks wrap the error of a command within a script.
                let is_wrapped = self.message.contains(": WRONGTYPE Operation against");
                let is_of_delex = self.message.starts_with("Key should be of string type");
                is_wrapped || is_of_delex
            }
            _ => false,
        }
    }

    fn into_fault_of(self, kind: Kind) -> Fault {
        let not_executed = match meaning(&self.code).1 {
            Written::Never => true,
            Written::OnlyByScript => kind == Kind::SetNxPx,
            Written::Maybe => false,
        };
        let cause = self.to_cause();
        if not_executed {
            Fault::NotExecuted(cause)
        } else {
            Fault::Unknown(cause)
        }
    }
}

/// The meaning of a reply for the lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Vote {
    /// Done. Contains the fencing token if the intent returns one.
    Yes(Option<FencingToken>),
    /// Refused: the key belongs to another client, or is not there.
    No,
    /// No usable reply.
    Fault(Fault),
}

/// Interprets the reply to a command with this intent.
///
/// Every reply is accepted. One that is not exactly the intent's yes or no is a fault with unknown
/// outcome, never a yes. For an extension or a delete, `WRONGTYPE` is a no too, because a key of
/// another type does not hold the token.
///
/// ```
/// use redlock_core::{Intent, Reply, Token, Ttl, Vote, interpret};
///
/// let token = Token::from_bytes([7; 20]);
/// let set = Intent::SetNxPx { token, ttl: Ttl::from_millis(10_000).unwrap() };
/// assert_eq!(interpret(&set, Ok(Reply::Ok)), Vote::Yes(None));
/// assert_eq!(interpret(&set, Ok(Reply::Nil)), Vote::No);
/// assert!(matches!(interpret(&set, Ok(Reply::Int(1))), Vote::Fault(_)));
/// ```
#[must_use]
pub fn interpret(intent: &Intent, reply: Result<Reply, Fault>) -> Vote {
    interpret_kind(intent.kind(), reply)
}

/// Does what [`interpret`] does, for a caller that knows only the kind of intent.
pub(crate) fn interpret_kind(kind: Kind, reply: Result<Reply, Fault>) -> Vote {
    let compares_token = matches!(kind, Kind::CompareAndDelete | Kind::CompareAndPexpire);
    match reply {
        // The usual replies come first.
        Ok(Reply::Ok) if kind == Kind::SetNxPx => Vote::Yes(None),
        Ok(Reply::Nil) if kind == Kind::SetNxPx => Vote::No,
        Ok(Reply::Int(1)) if compares_token => Vote::Yes(None),
        Ok(Reply::Int(0)) if kind != Kind::SetNxPx => Vote::No,
        Ok(reply)
            if kind == Kind::FencedAcquire
                && let Some(token) = fencing_token(&reply) =>
        {
            Vote::Yes(Some(token))
        }

        Ok(Reply::Error(error)) if compares_token && error.is_wrong_type() => Vote::No,
        Ok(Reply::Error(error)) => Vote::Fault(error.into_fault_of(kind)),
        // Kvrocks and Garnet send the status that a script returns as a text.
        Ok(Reply::Text(text)) if kind == Kind::SetNxPx && *text == *b"OK" => Vote::Yes(None),
        Ok(reply) => {
            let detail = format!("{} to {}", type_name(&reply), kind.name());
            let cause = Cause::described(CauseKind::UnexpectedReply, detail);
            Vote::Fault(Fault::Unknown(cause))
        }
        Err(fault) => Vote::Fault(fault),
    }
}

/// Reads the counter from a text or an integer. A text must be plain decimal digits, because the
/// result of `INCR` has no sign, no space and no leading zero.
fn fencing_token(reply: &Reply) -> Option<FencingToken> {
    match reply {
        Reply::Int(number) => FencingToken::new(u64::try_from(*number).ok()?),
        Reply::Text(text) => {
            let canonical = text.iter().all(u8::is_ascii_digit) && !text.starts_with(b"0");
            let number = str::from_utf8(text).ok()?.parse().ok()?;
            canonical.then(|| FencingToken::new(number)).flatten()
        }
        _ => None,
    }
}

/// Names the type of the reply. The content is left out, because it could be anything.
const fn type_name(reply: &Reply) -> &'static str {
    match reply {
        Reply::Nil => "nil",
        Reply::Ok => "OK",
        Reply::Status(_) => "a status",
        Reply::Int(_) => "an integer out of range",
        Reply::Text(_) => "a text",
        Reply::Array(_) => "an array",
        Reply::Bool(_) => "a boolean",
        Reply::Error(_) => "an error",
        Reply::Other => "a value of another type",
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::config::Ttl;
    use crate::token::Token;
    use alloc::sync::Arc;
    use alloc::vec;
    use proptest::prelude::*;

    #[test]
    fn server_error_has_code_and_message() {
        let error = ServerError::new("OOM", "command not allowed");
        assert_eq!(
            (error.code(), error.message()),
            ("OOM", "command not allowed")
        );
    }

    fn intents() -> [Intent; 4] {
        let token = Token::from_bytes([1; 20]);
        let ttl = Ttl::from_millis(1_000).unwrap();
        [
            Intent::SetNxPx { token, ttl },
            Intent::FencedAcquire {
                fence: Arc::from("fence"),
                token,
                ttl,
            },
            Intent::CompareAndDelete { token },
            Intent::CompareAndPexpire { token, ttl },
        ]
    }

    fn text(text: &str) -> Reply {
        Reply::Text(text.as_bytes().into())
    }

    #[test]
    fn yes_and_no_of_each_intent() {
        let [set, fenced, delete, extend] = intents();
        let fence = |number| Vote::Yes(FencingToken::new(number));
        let table = [
            (&set, Reply::Ok, Vote::Yes(None)),
            (&set, text("OK"), Vote::Yes(None)),
            (&set, Reply::Nil, Vote::No),
            (&fenced, text("1"), fence(1)),
            (
                &fenced,
                text("9007199254740993"),
                fence(9_007_199_254_740_993),
            ),
            (&fenced, text("18446744073709551615"), fence(u64::MAX)),
            (&fenced, Reply::Int(7), fence(7)),
            (&fenced, Reply::Int(0), Vote::No),
            (&delete, Reply::Int(1), Vote::Yes(None)),
            (&delete, Reply::Int(0), Vote::No),
            (&extend, Reply::Int(1), Vote::Yes(None)),
            (&extend, Reply::Int(0), Vote::No),
        ];
        for (intent, reply, vote) in table {
            assert_eq!(
                interpret(intent, Ok(reply.clone())),
                vote,
                "{} {reply:?}",
                intent.name()
            );
        }
    }

    #[test]
    fn key_of_another_type_refuses_only_an_extension_or_a_delete() {
        let [set, fenced, delete, extend] = intents();
        for line in [
            "WRONGTYPE Operation against a key",
            "ERR Error running script (call to f_39): @user_script:1: WRONGTYPE Operation against a key",
            "ERR running script (call to f_39): @user_script:1: Invalid argument: WRONGTYPE Operation against a key",
            "ERR Key should be of string type if conditions are specified",
        ] {
            let (code, message) = line.split_once(' ').unwrap();
            let vote =
                |intent| interpret(intent, Ok(Reply::Error(ServerError::new(code, message))));

            assert_eq!(vote(&delete), Vote::No, "{line}");
            assert_eq!(vote(&extend), Vote::No, "{line}");
            assert_matches!(vote(&set), Vote::Fault(_), "{line}");
            assert_matches!(vote(&fenced), Vote::Fault(_), "{line}");
        }
    }

    #[test]
    fn invalid_fencing_counter_is_an_unknown_fault() {
        let [_, fenced, ..] = intents();
        let odd = [
            "",
            "0",
            "00",
            "01",
            "+1",
            "-1",
            " 1",
            "1 ",
            "1.0",
            "1e3",
            "0x1",
            "18446744073709551616",
            "\u{661}",
        ];
        for reply in
            odd.into_iter()
                .map(text)
                .chain([Reply::Int(-1), Reply::Int(i64::MIN), Reply::Nil])
        {
            let vote = interpret(&fenced, Ok(reply.clone()));
            assert_matches!(vote, Vote::Fault(Fault::Unknown(_)), "{reply:?}: {vote:?}");
        }
    }

    #[test]
    fn error_that_may_follow_a_write_is_an_unknown_fault() {
        let [set, fenced, delete, extend] = intents();
        let never_executed = "ASK BUSY CLUSTERDOWN CROSSSLOT LOADING MASTERDOWN MOVED NOAUTH NOPERM NOSCRIPT READONLY \
                              TRYAGAIN WRONGPASS";
        for code in never_executed.split(' ') {
            for intent in [&set, &fenced, &delete, &extend] {
                let vote = interpret(intent, Ok(Reply::Error(ServerError::new(code, ""))));
                assert_matches!(vote, Vote::Fault(Fault::NotExecuted(_)), "{code}");
            }
        }
        for code in ["MISCONF", "NOREPLICAS", "OOM", "WRONGTYPE"] {
            let error = ServerError::new(code, "why");
            assert_matches!(
                error.clone().into_fault(&set),
                Fault::NotExecuted(_),
                "{code}"
            );
            assert_matches!(error.into_fault(&fenced), Fault::Unknown(_), "{code}");
        }
        let unknown = ServerError::new("ERR", "something").into_fault(&set);
        assert_eq!(unknown.cause().code(), Some("ERR"));
        assert_matches!(unknown, Fault::Unknown(_));
    }

    fn replies() -> impl Strategy<Value = Reply> {
        let leaf = prop_oneof![
            Just(Reply::Nil),
            Just(Reply::Ok),
            Just(Reply::Other),
            "[Oo]K ?".prop_map(|status| text(&status)),
            any::<bool>().prop_map(Reply::Bool),
            any::<i64>().prop_map(Reply::Int),
            ".{0,8}".prop_map(|status| Reply::Status(status.into())),
            "[0-9+-]{0,22}".prop_map(|digits| text(&digits)),
            proptest::collection::vec(any::<u8>(), 0..24)
                .prop_map(|bytes| Reply::Text(bytes.into())),
            ("[A-Z]{0,9}", ".{0,9}")
                .prop_map(|(code, rest)| Reply::Error(ServerError::new(code, rest))),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            proptest::collection::vec(inner, 0..4).prop_map(Reply::Array)
        })
    }

    proptest! {
        #[test]
        fn only_known_replies_are_yes_or_no(reply in replies(), which in 0..4_usize) {
            let intent = &intents()[which];
            let vote = interpret(intent, Ok(reply.clone()));
            let known_yes = match (which, &reply) {
                (0, Reply::Ok) | (2 | 3, Reply::Int(1)) => true,
                (0, Reply::Text(bytes)) => **bytes == *b"OK",
                (1, Reply::Int(number)) => *number > 0,
                (1, Reply::Text(bytes)) => {
                    bytes.first().is_some_and(|digit| (b'1'..=b'9').contains(digit))
                        && str::from_utf8(bytes).is_ok_and(|digits| digits.parse::<u64>().is_ok())
                }
                _ => false,
            };
            prop_assert_eq!(matches!(vote, Vote::Yes(_)), known_yes);
            let known_no = matches!((which, &reply), (0, Reply::Nil) | (1..=3, Reply::Int(0)));
            prop_assert_eq!(vote == Vote::No, known_no);
        }
    }

    #[test]
    fn nested_replies_are_unknown_faults() {
        for intent in &intents() {
            let nested = Reply::Array(vec![Reply::Array(vec![Reply::Ok]), Reply::Int(1)]);
            assert_matches!(
                interpret(intent, Ok(nested)),
                Vote::Fault(Fault::Unknown(_))
            );
        }
    }
}
