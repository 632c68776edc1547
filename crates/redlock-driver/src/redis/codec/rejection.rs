//! Tells errors about the syntax of a command from errors about the state of the server.

use redlock_core::{ErrorClass, Fault, Reply, ServerError};

use super::error::MAX_CLIENTS;
use crate::request::Role;

/// Why the same command may be sent in another syntax. Later variants say more about what the user
/// has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rejection {
    /// The server does not know the command, or not with these arguments. Nothing was executed.
    Unknown,
    /// The user has no permission for it. Nothing was executed.
    Forbidden,
    /// An unknown error, which may be how a proxy or another kind of server says the same. It is
    /// not certain that nothing was executed.
    Unclear,
}

impl Rejection {
    /// Reads the reply to a command. `None` if another syntax would change nothing: the command was
    /// executed, it cannot be in the state of the server or the key, or it may have been executed
    /// and must not run twice.
    pub(crate) fn of(role: Role, reply: &Result<Reply, Fault>) -> Option<Self> {
        // After an unclear reply the command may have run. That rules out another try, unless it
        // compares the token first.
        let unclear = match role {
            Role::Extend | Role::Release => Some(Self::Unclear),
            _ => None,
        };
        let error = match reply {
            // A missing reply says nothing about the syntax, and 0 and 1 are the usual results.
            Err(_) | Ok(Reply::Int(0 | 1)) => return None,
            Ok(Reply::Error(error)) => error,
            // An extension or a release has no other result. For other roles, `unclear` is `None`.
            Ok(_) => return unclear,
        };

        let says = |text| begins(error.message(), text);
        match ErrorClass::of(error.code()) {
            // A user may have permission for a lock, and none for its waiting line. That says
            // nothing about scripts.
            ErrorClass::Forbidden if role == Role::Other && is_about_key(error.message()) => None,
            ErrorClass::Forbidden => Some(Self::Forbidden),
            ErrorClass::NoScript => Some(Self::Unknown),
            ErrorClass::Generic if says("unknown command") || says("syntax error") => {
                Some(Self::Unknown)
            }
            // The server closes the connection, so another syntax would only fail without this
            // reason.
            ErrorClass::Generic if says(MAX_CLIENTS) => None,
            ErrorClass::Generic | ErrorClass::Other if !is_from_proxy(error) => unclear,
            // The error is about the state of the server or the key, or a proxy has no server.
            _ => None,
        }
    }
}

/// Whether a `NOPERM` is about the key and not about the command. Servers word it as
/// `No permissions to access a key` or `this user has no permissions to access one of the keys used
/// as arguments`.
pub(crate) fn is_about_key(message: &str) -> bool {
    message.contains(" access ")
}

/// Whether the server cannot write at the moment, and may later.
pub(crate) fn is_transient(error: &ServerError) -> bool {
    has_transient_code(error) || is_from_proxy(error) || begins(error.message(), MAX_CLIENTS)
}

/// Whether the code of an error alone shows that it is [transient](is_transient).
pub(crate) fn has_transient_code(error: &ServerError) -> bool {
    matches!(
        ErrorClass::of(error.code()),
        ErrorClass::Unavailable
            | ErrorClass::Passing
            | ErrorClass::Redirect
            | ErrorClass::Replica
            | ErrorClass::NoLogin
    )
}

/// Whether a proxy says that it has lost the server behind it, or has none. The command may have
/// been executed.
fn is_from_proxy(error: &ServerError) -> bool {
    let line = format!("{} {}", error.code(), error.message());
    PROXY_ERRORS.iter().any(|text| begins(&line, text))
}

/// Errors of Twemproxy, which are those of the operating system, then of Envoy and Predixy.
const PROXY_ERRORS: [&str; 9] = [
    "ERR connection ",
    "ERR broken pipe",
    "ERR host is ",
    "ERR no route to host",
    "upstream ",
    "no upstream host",
    "ERR server connection ",
    "ERR no server ",
    "ERR deliver request ",
];

pub(super) fn begins(message: &str, text: &str) -> bool {
    message
        .get(..text.len())
        .is_some_and(|start| start.eq_ignore_ascii_case(text))
}

#[cfg(test)]
mod tests {
    use redlock_core::{Cause, CauseKind};

    use super::*;
    use crate::redis::testing::{delete, extend, fenced};

    #[test]
    fn rejections_are_told_from_server_states() {
        let (unknown, forbidden) = (Some(Rejection::Unknown), Some(Rejection::Forbidden));
        let unclear = Some(Rejection::Unclear);
        // The last column is for a fenced acquire, which may have run and must not run twice.
        let table = [
            // Redis 6.2, 7.0 and 8.6 and Valkey 8.1 and 9.1, without the arguments that they
            // repeat.
            ("ERR", "unknown command 'delifeq'", unknown, unknown),
            ("ERR", "unknown command `delex`", unknown, unknown),
            ("ERR", "syntax error", unknown, unknown),
            (
                "NOSCRIPT",
                "No matching script. Please use EVAL.",
                unknown,
                unknown,
            ),
            (
                "NOPERM",
                "User a has no permissions to run the 'eval' command",
                forbidden,
                forbidden,
            ),
            (
                "ERR",
                "The user executing the script can't run this command or subcommand",
                unclear,
                None,
            ),
            (
                "ERR",
                "Key should be of string type if conditions are specified",
                unclear,
                None,
            ),
            // Proxies and hosted servers.
            ("ERR", "Command is not available: 'EVAL'", unclear, None),
            (
                "ERR",
                "command EVAL not support for your account",
                unclear,
                None,
            ),
            ("unsupported", "command 'EVAL'", unclear, None),
            ("ERR", "", unclear, None),
            ("ERR", "\u{fc}nknown command", unclear, None),
            ("ERR", "Connection refused", None, None),
            ("ERR", "Connection timed out", None, None),
            ("upstream", "failure", None, None),
            ("ERR", "server connection close", None, None),
            (
                "OOM",
                "command not allowed when used memory > 'maxmemory'.",
                None,
                None,
            ),
            (
                "WRONGTYPE",
                "Operation against a key holding the wrong kind of value",
                None,
                None,
            ),
            ("LOADING", "", None, None),
        ];
        for (code, message, expected, of_acquire) in table {
            let reply = Ok(Reply::Error(ServerError::new(code, message)));
            for command in [delete(1, 0), extend(1, 0)] {
                assert_eq!(
                    Rejection::of(command.role, &reply),
                    expected,
                    "{code} {message}"
                );
            }
            assert_eq!(
                Rejection::of(fenced(1, 0).role, &reply),
                of_acquire,
                "{code} {message}"
            );
        }
    }

    #[test]
    fn replies_and_faults_are_no_rejections() {
        let lost = Err(Fault::Unknown(Cause::new(CauseKind::Disconnected)));
        for reply in [Ok(Reply::Int(0)), Ok(Reply::Int(1)), lost] {
            assert_eq!(Rejection::of(delete(1, 0).role, &reply), None);
        }
        assert_eq!(
            Rejection::of(delete(1, 0).role, &Ok(Reply::Ok)),
            Some(Rejection::Unclear)
        );
        assert_eq!(
            Rejection::of(fenced(1, 0).role, &Ok(Reply::Text(b"7".as_slice().into()))),
            None
        );
    }
}
