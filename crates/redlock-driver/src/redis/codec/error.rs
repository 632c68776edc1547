//! Converts errors of the `redis` crate into replies, faults and causes.
//!
//! An error of the server is a reply, which the core judges by its code. The crate's own kinds are
//! judged here. A cause keeps the text of its error, but never an address with its user part.

use std::error::Error;
use std::io;
use std::sync::Arc;

use redis::{ErrorKind, RedisError};
use redlock_core::{Cause, CauseKind, Fault, Problem, Reply};

use super::reply;
use crate::io_cause::io_cause;

/// Whether the user may not send a command, or the server lacks it.
pub(crate) fn is_refusal(cause: &Cause) -> bool {
    cause.problem().is_forbidden() || cause.problem() == Problem::UnknownCommand
}

/// Converts the error of a call to the reply or the fault of the command.
pub(crate) fn error_reply(error: &RedisError) -> Result<Reply, Fault> {
    if let Some(code) = reply_code(error) {
        return Ok(Reply::Error(reply::server_error(code, error.detail())));
    }

    let cause = |kind| Cause::with_detail(kind, library_text(error));
    Err(match error.kind() {
        ErrorKind::Io if error.is_timeout() => Fault::Unknown(Cause::new(CauseKind::Timeout)),
        ErrorKind::Io => Fault::Unknown(disconnected(error)),
        // The crate reports these before it sends anything.
        ErrorKind::Client | ErrorKind::InvalidClientConfig => {
            Fault::NotExecuted(cause(CauseKind::Rejected))
        }
        // The remaining kinds may follow an earlier try of the same command: a connection that
        // reconnects by itself, or one to a cluster, may have sent it once already.
        ErrorKind::AuthenticationFailed | ErrorKind::RESP3NotSupported => {
            Fault::Unknown(cause(CauseKind::Rejected))
        }
        ErrorKind::MasterNameNotFoundBySentinel
        | ErrorKind::NoValidReplicasFoundBySentinel
        | ErrorKind::EmptySentinelList
        | ErrorKind::ClusterConnectionNotFound => Fault::Unknown(cause(CauseKind::Unreachable)),
        // The reply could not be parsed, or the kind is new in the crate.
        _ => Fault::Unknown(cause(CauseKind::UnexpectedReply)),
    })
}

/// The beginning of the error that a server at its `maxclients` sends, before it closes the
/// connection.
pub(crate) const MAX_CLIENTS: &str = "max number of clients";

/// Converts the error of an attempt to connect. No command was sent, so this is the cause of a
/// [`Fault::NotExecuted`]. The text never has the `password`.
pub(crate) fn connect_cause(error: &RedisError, password: Option<&str>) -> Cause {
    // The error of reading the system's CA certificates has its I/O error one level deeper.
    let io = io_error(error).or_else(|| error.source()?.source()?.downcast_ref());
    if let Some(cause) = io.and_then(io_cause) {
        return cause;
    }
    if let Some(cause) = system_certificates_cause(error) {
        return cause;
    }
    if error.kind() == ErrorKind::AuthenticationFailed {
        return login_cause(error, password);
    }

    let kind = match (reply_code(error), error.kind()) {
        (Some("DENIED" | "NOAUTH" | "NOPERM" | "NOPROTO" | "WRONGPASS"), _) => CauseKind::Rejected,
        (Some(_), _) => CauseKind::Server,
        // The TLS library reports a certificate or a peer that it rejects like this.
        (None, ErrorKind::Io) => match io_error(error).map(io::Error::kind) {
            Some(io::ErrorKind::InvalidData) => CauseKind::Rejected,
            _ => CauseKind::Unreachable,
        },
        (
            None,
            ErrorKind::MasterNameNotFoundBySentinel
            | ErrorKind::NoValidReplicasFoundBySentinel
            | ErrorKind::EmptySentinelList
            | ErrorKind::ClusterConnectionNotFound,
        ) => CauseKind::Unreachable,
        // Neither the network nor a reply has failed: the crate refuses the settings or the peer.
        (None, _) => CauseKind::Rejected,
    };
    let text = match (reply_code(error), io_error(error)) {
        (Some(code), _) => reply::server_error(code, error.detail()).to_cause().brief(),
        (None, Some(io)) => io_text(io),
        (None, None) => library_text(error),
    };

    if has_password(&text, password) {
        Cause::new(kind)
    } else {
        Cause::with_detail(kind, text)
    }
}

/// Converts an error of `rustls-native-certs`. The `redis` crate loads the system's certificates
/// even if it has a CA of the user's, and fails if one file is unreadable.
fn system_certificates_cause(error: &RedisError) -> Option<Cause> {
    if error.kind() != ErrorKind::Io || io_error(error).is_some() {
        return None;
    }
    // The only other error of this kind is an invalid DNS name, which has no source.
    error.source()?.source()?;

    let remedy = "repair that file, or name the CA file in SSL_CERT_FILE and unset SSL_CERT_DIR";
    let cause = Problem::NoSystemCertificates.cause();
    Some(cause.and(format!(": {error} (remedy: {remedy})")))
}

/// Converts the error of a refused `AUTH`, with the server's reply if that is known.
fn login_cause(error: &RedisError, password: Option<&str>) -> Cause {
    let refused = Cause::with_detail(CauseKind::Rejected, error.category());
    let reply = match (error.code(), error.detail()) {
        (Some(code), detail) => reply::server_error(code, detail).to_cause(),
        (None, Some(line)) => Cause::with_detail(CauseKind::Server, line),
        (None, None) => return refused,
    };

    if has_password(&reply.brief(), password) {
        refused
    } else if reply.problem() == Problem::MaxClients {
        // The server sends this before it reads the password.
        reply
    } else {
        refused.and(format!(": {}", reply.brief()))
    }
}

/// Makes the error of a refused `AUTH` from the server's reply, which becomes its detail.
#[cfg(feature = "aio")]
pub(crate) fn refused_login(reply: &RedisError) -> RedisError {
    let reply = reply::server_error(reply.code().unwrap_or_default(), reply.detail());
    RedisError::from((
        ErrorKind::AuthenticationFailed,
        "Password authentication failed",
        reply.to_cause().brief(),
    ))
}

fn has_password(text: &str, password: Option<&str>) -> bool {
    password.is_some_and(|password| !password.is_empty() && text.contains(password))
}

/// Returns the text of an error of the `redis` crate, or of the library whose error it wraps.
fn library_text(error: &RedisError) -> String {
    // A server's reply to `AUTH` may repeat the password, which is not known here.
    if error.kind() == ErrorKind::AuthenticationFailed {
        return error.category().to_owned();
    }

    let text = error.to_string();
    // The crate writes its own errors as `description - Kind: detail`. The detail may quote a URL
    // with its password, or a reply with a token.
    let description = match text.split_once(" - ") {
        Some((description, _)) if error.source().is_none() => description,
        _ => &text,
    };
    format!("{}: {description}", error.category())
}

/// Converts the error of a command that belongs to no lease. For the program too, and not part of
/// the API.
#[must_use]
pub fn query_cause(error: RedisError) -> Cause {
    match (reply_code(&error), io_error(&error)) {
        (Some(code), _) => reply::server_error(code, error.detail()).to_cause(),
        _ if error.is_timeout() => Cause::new(CauseKind::Timeout),
        (_, Some(io)) => Cause::with_detail(CauseKind::Disconnected, io_text(io)),
        _ if error.is_io_error() => disconnected(&error),
        _ => Cause::with_detail(CauseKind::UnexpectedReply, library_text(&error)),
    }
}

/// Whether the connection is closed after this error, or its next reply may belong to another
/// command.
pub(crate) fn breaks_connection(error: &RedisError) -> bool {
    reply_code(error).is_none() && (error.is_io_error() || error.is_unrecoverable_error())
}

/// Returns the code of the server's reply to the command itself. From `redis` 1.8.4 on, a refused
/// `AUTH` has a code too. It may be a plain `ERR`, and on a connection that reconnects by itself,
/// it says nothing about the command.
fn reply_code(error: &RedisError) -> Option<&str> {
    if error.kind() == ErrorKind::AuthenticationFailed {
        return None;
    }
    error.code()
}

/// The cause for a command that was in flight when its connection broke.
fn disconnected(error: &RedisError) -> Cause {
    let detail = match io_error(error) {
        // The server's error before it closed the connection: see `unexpected_message`.
        Some(io) if io.kind() == io::ErrorKind::ConnectionAborted => io.to_string(),
        // rustls reports an alert of the server like this.
        Some(io) if io.kind() == io::ErrorKind::InvalidData => io.to_string(),
        Some(io) => io.kind().to_string(),
        None => library_text(error),
    };
    Cause::with_detail(CauseKind::Disconnected, detail)
}

/// The error of a connection on which the server has sent a message without a request. If that
/// message is an error, it says why the server closes the connection, such as
/// `ERR max number of clients reached`.
#[cfg(feature = "aio")]
pub(crate) fn unexpected_message(value: &redis::Value) -> io::Error {
    match value {
        redis::Value::ServerError(error) => io::Error::new(
            io::ErrorKind::ConnectionAborted,
            reply::from_server_error(error).to_cause().brief(),
        ),
        _ => io::Error::new(io::ErrorKind::InvalidData, "a reply without a request"),
    }
}

/// `connection refused` rather than `Connection refused (os error 111)`, and the error's own text
/// if it has one.
fn io_text(error: &io::Error) -> String {
    if error.raw_os_error().is_some() && KNOWN.contains(&error.kind()) {
        error.kind().to_string()
    } else {
        error.to_string()
    }
}

/// The kinds of I/O errors whose names say enough.
const KNOWN: [io::ErrorKind; 8] = [
    io::ErrorKind::PermissionDenied,
    io::ErrorKind::ConnectionRefused,
    io::ErrorKind::ConnectionReset,
    io::ErrorKind::HostUnreachable,
    io::ErrorKind::NetworkUnreachable,
    io::ErrorKind::ConnectionAborted,
    io::ErrorKind::BrokenPipe,
    io::ErrorKind::TimedOut,
];

/// The I/O error inside, which the `redis` crate returns behind a shared pointer.
pub(crate) fn io_error(error: &RedisError) -> Option<&io::Error> {
    let source = error.source()?;
    match source.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        Some(shared) => shared.downcast_ref(),
        None => source.downcast_ref(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redis::ServerErrorKind as Server;
    use redlock_core::{Intent, Token, Ttl, Vote, interpret};
    use std::path::Path;

    /// Whether the command was certainly not executed.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Outcome {
        Not,
        Unknown,
    }
    use Outcome::{Not, Unknown};

    /// Every kind of the `redis` crate except `Serialize`, which exists only with its `json`
    /// feature and like all that is not named counts as unknown. The columns: the kind, a plain
    /// SET, a script.
    const TABLE: [(ErrorKind, Outcome, Outcome); 26] = [
        (ErrorKind::Parse, Unknown, Unknown),
        (ErrorKind::AuthenticationFailed, Unknown, Unknown),
        (ErrorKind::UnexpectedReturnType, Unknown, Unknown),
        (ErrorKind::InvalidClientConfig, Not, Not),
        (ErrorKind::Io, Unknown, Unknown),
        (ErrorKind::Client, Not, Not),
        (ErrorKind::Extension, Unknown, Unknown),
        (ErrorKind::MasterNameNotFoundBySentinel, Unknown, Unknown),
        (ErrorKind::NoValidReplicasFoundBySentinel, Unknown, Unknown),
        (ErrorKind::EmptySentinelList, Unknown, Unknown),
        (ErrorKind::ClusterConnectionNotFound, Unknown, Unknown),
        (ErrorKind::RESP3NotSupported, Unknown, Unknown),
        (ErrorKind::Server(Server::ResponseError), Unknown, Unknown),
        (ErrorKind::Server(Server::ExecAbort), Unknown, Unknown),
        (ErrorKind::Server(Server::BusyLoading), Not, Not),
        (ErrorKind::Server(Server::NoScript), Not, Not),
        (ErrorKind::Server(Server::Moved), Not, Not),
        (ErrorKind::Server(Server::Ask), Not, Not),
        (ErrorKind::Server(Server::TryAgain), Not, Not),
        (ErrorKind::Server(Server::ClusterDown), Not, Not),
        (ErrorKind::Server(Server::CrossSlot), Not, Not),
        (ErrorKind::Server(Server::MasterDown), Not, Not),
        (ErrorKind::Server(Server::ReadOnly), Not, Not),
        (ErrorKind::Server(Server::NotBusy), Unknown, Unknown),
        (ErrorKind::Server(Server::NoSub), Unknown, Unknown),
        (ErrorKind::Server(Server::NoPerm), Not, Not),
    ];

    /// Codes that the `redis` crate has no kind for.
    const EXTENSIONS: [(&str, Outcome, Outcome); 9] = [
        ("BUSY", Not, Not),
        ("NOAUTH", Not, Not),
        ("WRONGPASS", Not, Not),
        ("OOM", Not, Unknown),
        ("MISCONF", Not, Unknown),
        ("NOREPLICAS", Not, Unknown),
        ("WRONGTYPE", Not, Unknown),
        ("UNKILLABLE", Unknown, Unknown),
        ("MYERR", Unknown, Unknown),
    ];

    fn outcome(intent: &Intent, error: &RedisError) -> Outcome {
        match interpret(intent, error_reply(error)) {
            Vote::Fault(Fault::NotExecuted(_)) => Not,
            Vote::Fault(Fault::Unknown(_)) => Unknown,
            vote => panic!("{error}: {vote:?}"),
        }
    }

    fn intents() -> (Intent, Intent) {
        let token = Token::from_bytes([1; Token::LEN]);
        let ttl = Ttl::from_millis(1_000).unwrap();
        (
            Intent::SetNxPx { token, ttl },
            Intent::FencedAcquire {
                fence: Arc::from("f"),
                token,
                ttl,
            },
        )
    }

    #[test]
    fn every_kind_of_error_is_judged() {
        let (set, script) = intents();
        for (kind, plain, scripted) in TABLE {
            let error = RedisError::from((kind, "why"));
            assert_eq!(
                (outcome(&set, &error), outcome(&script, &error)),
                (plain, scripted),
                "{kind:?}"
            );
        }
        for (code, plain, scripted) in EXTENSIONS {
            let error = redis::make_extension_error(code.to_owned(), Some("why".to_owned()));
            assert_eq!(
                (outcome(&set, &error), outcome(&script, &error)),
                (plain, scripted),
                "{code}"
            );
            assert_eq!(
                interpret(&set, error_reply(&error)),
                interpret(&set, Ok(reply::from_value(value(code))))
            );
        }
    }

    /// The same error as it arrives inside an `Ok`.
    fn value(code: &str) -> redis::Value {
        redis::parse_redis_value(format!("-{code} why\r\n").as_bytes()).unwrap()
    }

    /// The crate's enums are non-exhaustive, so nothing here fails to compile when they grow. To
    /// move to another minor version, compare them with the tables above, then change this line.
    #[test]
    fn the_tables_were_made_for_this_minor_version() {
        let lock = Path::new(env!("CARGO_MANIFEST_DIR"))
            .ancestors()
            .find_map(|folder| std::fs::read_to_string(folder.join("Cargo.lock")).ok())
            .expect("a Cargo.lock in this folder or above");
        let versions: Vec<_> = lock
            .split("\n\n")
            .filter_map(|entry| entry.split_once("name = \"redis\"\nversion = \""))
            // Other libraries, to which ours is compared, have older ones.
            .filter(|(_, version)| !version.starts_with("0."))
            .collect();
        assert!(!versions.is_empty());
        for (_, version) in versions {
            assert!(
                version.starts_with("1.8."),
                "look through ErrorKind and ServerErrorKind of redis {version}"
            );
        }
    }

    #[test]
    fn io_errors_leave_the_command_unknown_and_break_the_connection() {
        let cause = |kind: io::ErrorKind| error_reply(&io::Error::from(kind).into()).unwrap_err();
        assert_eq!(
            cause(io::ErrorKind::TimedOut),
            Fault::Unknown(Cause::new(CauseKind::Timeout))
        );
        let broken = cause(io::ErrorKind::BrokenPipe);
        assert_eq!(
            broken,
            Fault::Unknown(Cause::with_detail(CauseKind::Disconnected, "broken pipe"))
        );
        for kind in [
            io::ErrorKind::TimedOut,
            io::ErrorKind::BrokenPipe,
            io::ErrorKind::ConnectionReset,
            io::ErrorKind::Other,
        ] {
            assert!(breaks_connection(&io::Error::from(kind).into()), "{kind}");
        }
    }

    #[test]
    fn server_errors_leave_the_connection_usable() {
        for (kind, ..) in TABLE {
            let broken = matches!(
                kind,
                ErrorKind::Parse
                    | ErrorKind::Io
                    | ErrorKind::AuthenticationFailed
                    | ErrorKind::ClusterConnectionNotFound
            );
            assert_eq!(
                breaks_connection(&RedisError::from((kind, "why"))),
                broken,
                "{kind:?}"
            );
        }
        assert!(!breaks_connection(&redis::make_extension_error(
            "OOM".to_owned(),
            None
        )));
    }

    #[test]
    fn failed_connect_is_unreachable_or_rejected() {
        let extension =
            |code: &str| redis::make_extension_error(code.to_owned(), Some("why".to_owned()));
        let untrusted = io::Error::new(
            io::ErrorKind::InvalidData,
            "invalid peer certificate: UnknownIssuer",
        );
        let table: [(RedisError, CauseKind, &str); 11] = [
            (
                io::Error::from(rustix::io::Errno::CONNREFUSED).into(),
                CauseKind::Unreachable,
                "connection refused",
            ),
            (
                io::Error::other("failed to lookup address").into(),
                CauseKind::Unreachable,
                "failed to lookup address",
            ),
            (
                untrusted.into(),
                CauseKind::Rejected,
                "invalid peer certificate: UnknownIssuer",
            ),
            (extension("WRONGPASS"), CauseKind::Rejected, "WRONGPASS why"),
            (extension("NOAUTH"), CauseKind::Rejected, "NOAUTH why"),
            (extension("DENIED"), CauseKind::Rejected, "DENIED why"),
            (
                (ErrorKind::Server(Server::BusyLoading), "why").into(),
                CauseKind::Server,
                "LOADING",
            ),
            (
                (ErrorKind::AuthenticationFailed, "why").into(),
                CauseKind::Rejected,
                "authentication failed",
            ),
            (
                (ErrorKind::RESP3NotSupported, "why").into(),
                CauseKind::Rejected,
                "resp3 is not supported by server: why",
            ),
            (
                (ErrorKind::Parse, "why").into(),
                CauseKind::Rejected,
                "parse error: why",
            ),
            (
                (ErrorKind::EmptySentinelList, "why").into(),
                CauseKind::Unreachable,
                "empty sentinel list: why",
            ),
        ];
        for (error, kind, detail) in table {
            let cause = connect_cause(&error, None);
            assert_eq!((cause.kind(), cause.detail()), (kind, Some(detail)));
        }
    }

    #[test]
    fn refused_login_has_the_reply_of_the_server() {
        let cause = |text: &str| {
            let reply = redis::make_extension_error("ERR".to_owned(), Some(text.to_owned()));
            connect_cause(&refused_login(&reply), Some("hunter2"))
        };

        let full = cause("max number of clients reached");
        assert_eq!(full.problem(), Problem::MaxClients);

        let unknown = cause("quota exceeded");
        assert_eq!(unknown.brief(), "authentication failed: ERR quota exceeded");

        let echoed = cause("who is hunter2?");
        assert_eq!(echoed.brief(), "authentication failed");
        assert_eq!(echoed.problem(), Problem::WrongPassword);
    }

    #[test]
    fn password_is_never_shown() {
        let echoed = "unknown command `AUTH`, with args beginning with: `hunter2`, ";
        let error = redis::make_extension_error("ERR".to_owned(), Some(echoed.to_owned()));
        assert_eq!(
            connect_cause(&error, Some("hunter2")).detail(),
            Some("ERR unknown command `AUTH`")
        );

        let error =
            redis::make_extension_error("ERR".to_owned(), Some("who is hunter2?".to_owned()));
        assert_eq!(
            connect_cause(&error, Some("hunter2")),
            Cause::new(CauseKind::Server)
        );
        assert_eq!(
            connect_cause(&error, Some("")).detail(),
            Some("ERR who is hunter2?")
        );

        let error = RedisError::from((ErrorKind::Client, "why", "hunter2".to_owned()));
        assert_eq!(
            connect_cause(&error, None).detail(),
            Some("client error: why")
        );
        let fault = error_reply(&error).unwrap_err();
        assert!(!format!("{fault:?}").contains("hunter2"));
    }
}
