//! Recognizes the scripts and tokens in commands, and encodes replies.

use std::fmt;
use std::sync::LazyLock;

use redlock_core::{FencingToken, Override, Reply, Token, script};
use redlock_tests::harness::bulk;

use super::history::Short;
use crate::coverage::listed;

listed! {
    /// The scripts of the library. No Lua runs here: `MemoryNode` does what they do.
    Script {
        Line,
        /// Any of those that only queues use.
        Queue,
        Nothing,
        Set,
        SetAll,
        Fenced,
        FencedWithProposal,
        FencedAll,
        RaiseCounter,
        TakeOver,
        FencedTakeOver,
        Restore,
        Mark,
        /// The mark of any count of evictions, or of any promotion.
        NamedMark,
        Extend,
        ExtendAll,
        Delete,
        DeleteAll,
        JoinedDeletes,
/// A delete that also asks whether the user may run `DELEX` or `DELIFEQ`.
DeleteAndCheck, DelayedRelease,
    }
}

impl Script {
    /// Returns the script that a command runs.
    pub(crate) fn of(words: &[String]) -> Option<Self> {
        match words[0].as_str() {
            "EVAL" => Some(Self::by_text(&words[1])),
            // Only marks have no key.
            "EVALSHA" if words[2] == "0" && Self::by_digest(&words[1]) != Self::Mark => {
                Some(Self::NamedMark)
            }
            "EVALSHA" => Some(Self::by_digest(&words[1])),
            _ => None,
        }
    }

    /// Returns what the script does in place of an acquire.
    pub(super) fn overridden(self, arguments: &[&str]) -> Option<Override> {
        Some(match self {
            Self::RaiseCounter => {
                Override::RaiseCounter(FencingToken::new(arguments[2].parse().unwrap()).unwrap())
            }
            Self::TakeOver => Override::TakeOver(parse_token(arguments[2]).unwrap()),
            Self::FencedTakeOver => Override::TakeOver(parse_token(arguments[3]).unwrap()),
            _ => return None,
        })
    }

    fn by_text(text: &str) -> Self {
        if let Some((script, _)) = PUBLIC.iter().find(|(_, public)| *public == text) {
            return *script;
        }
        if text.starts_with("return 'redlock: ") {
            return Self::NamedMark;
        }
        if super::queue::find_script(text).is_some() {
            return Self::Queue;
        }
        if text.contains("acl_check_cmd") {
            return Self::DeleteAndCheck;
        }
        assert!(
            text.contains("'MGET'"),
            "the simulated server does not know this script: {text}"
        );
        Self::JoinedDeletes
    }

    fn by_digest(wanted: &str) -> Self {
        static DIGESTS: LazyLock<Vec<String>> =
            LazyLock::new(|| PUBLIC.iter().map(|(_, text)| digest(text)).collect());
        let place = DIGESTS.iter().position(|digest| digest == wanted);
        let other =
            || super::queue::find_script(wanted).map_or(Self::JoinedDeletes, |_| Self::Queue);
        place.map_or_else(other, |place| PUBLIC[place].0)
    }
}

/// All scripts but those for joined deletes and for the check of a permission, whose texts are private.
const PUBLIC: &[(Script, &str)] = &[
    (Script::Line, super::line::SCRIPT),
    (Script::Nothing, "return 0"),
    // It leaves no key of its own, and changes no other.
    (
        Script::Nothing,
        include_str!("../../../../crates/redlock-driver/src/request/trial.lua"),
    ),
    (Script::Set, script::SET_NX_PX),
    (Script::SetAll, script::SET_ALL_NX_PX),
    (Script::Fenced, script::FENCED_ACQUIRE),
    (
        Script::FencedWithProposal,
        script::FENCED_ACQUIRE_WITH_PROPOSAL,
    ),
    (Script::FencedAll, script::FENCED_ACQUIRE_ALL),
    (Script::RaiseCounter, script::RAISE_COUNTER),
    (Script::TakeOver, script::TAKE_OVER),
    (Script::FencedTakeOver, script::FENCED_TAKE_OVER),
    (Script::Restore, script::RESTORE),
    (Script::Mark, script::MARK),
    (Script::Extend, script::COMPARE_AND_PEXPIRE),
    (Script::ExtendAll, script::COMPARE_AND_PEXPIRE_ALL),
    (Script::Delete, script::COMPARE_AND_DELETE),
    (Script::DeleteAll, script::COMPARE_AND_DELETE_ALL),
    (Script::DelayedRelease, script::DELAYED_RELEASE),
];

pub(super) fn digest(text: &str) -> String {
    redis::Script::new(text).get_hash().to_owned()
}

pub(super) fn parse_token(text: &str) -> Option<Token> {
    let (first, last) = text
        .split(' ')
        .next()?
        .split_at_checked(32)
        .filter(|(_, last)| last.len() == 8)?;
    let mut bytes = [0; Token::LEN];
    bytes[..16].copy_from_slice(&u128::from_str_radix(first, 16).ok()?.to_be_bytes());
    bytes[16..].copy_from_slice(&u32::from_str_radix(last, 16).ok()?.to_be_bytes());
    Some(Token::from_bytes(bytes))
}

pub(super) fn encode(reply: &Reply) -> String {
    match reply {
        Reply::Nil => "$-1\r\n".to_owned(),
        Reply::Ok => "+OK\r\n".to_owned(),
        Reply::Int(number) => format!(":{number}\r\n"),
        Reply::Text(text) => bulk(&String::from_utf8_lossy(text)),
        Reply::Array(all) => format!(
            "*{}\r\n{}",
            all.len(),
            all.iter().map(encode).collect::<String>()
        ),
        Reply::Error(error) => format!("-{} {}\r\n", error.code(), error.message()),
        other => panic!("no command of a lease has this reply: {other:?}"),
    }
}

/// Encodes an array of items that are encoded already.
pub(super) fn array_of(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<_> = items.into_iter().collect();
    format!("*{}\r\n{}", items.len(), items.concat())
}

/// Shows a command with the name of its script, and with short tokens.
pub(super) struct Readable<'a>(pub(super) &'a [String]);

impl fmt::Display for Readable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, arguments) = self.0.split_first().expect("a command has a name");
        f.write_str(name)?;
        for (place, word) in arguments.iter().enumerate() {
            match (name.as_str(), place, parse_token(word)) {
                (_, 0, _) if Script::of(self.0) == Some(Script::Queue) => {
                    write!(f, " {}", super::queue::find_script(word).unwrap().name)?;
                }
                ("EVAL" | "EVALSHA", 0, _) => write!(f, " {:?}", Script::of(self.0).unwrap())?,
                ("EVAL" | "EVALSHA", 1, _) => {}
                (_, _, Some(token)) => write!(f, " {}", Short(token))?,
                (_, _, None) => write!(f, " {word}")?,
            }
        }
        Ok(())
    }
}
