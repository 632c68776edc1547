//! The table of what the error codes of a server mean.

/// What may cure an error of a server. For our own crates, and not part of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorClass {
    /// The server does not have the script with this digest.
    NoScript,
    /// The user has no right to the command or to a key.
    Forbidden,
    /// The command does not fit its keys: one has another type, or they are in several slots.
    WrongKey,
    /// The password is wrong, or a script cannot be ended. Waiting does not help.
    Lasting,
    /// The server is at its `maxmemory`. Keys that expire may make room, but an immediate
    /// repetition fails too.
    OutOfMemory,
    /// The server serves neither reads nor writes at the moment.
    Unavailable,
    /// The server cannot write at the moment, or not to these keys.
    Passing,
    /// Another primary of the cluster has the keys.
    Redirect,
    /// The server is a replica. Another connection may lead to the primary.
    Replica,
    /// The login has expired. Another connection logs in again.
    NoLogin,
    /// `ERR`, whose meaning is in its text. Servers and proxies use it for a command that they do
    /// not have.
    Generic,
    /// The code is unknown.
    Other,
}

impl ErrorClass {
    /// Returns the class of a code such as `NOPERM`.
    #[must_use]
    pub fn of(code: &str) -> Self {
        meaning(code).0
    }
}

/// Whether a command may have written before its error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// The server refuses a command before it runs, or a script before its first write: the state
    /// that the code reports cannot change while a script runs.
    Never,
    OnlyByScript,
    Maybe,
}

/// Returns the class of an error code, and whether the failed command may have written data.
pub(super) fn meaning(code: &str) -> (ErrorClass, Written) {
    match code {
        "NOSCRIPT" => (ErrorClass::NoScript, Written::Never),
        "NOPERM" => (ErrorClass::Forbidden, Written::Never),
        "CROSSSLOT" => (ErrorClass::WrongKey, Written::Never),
        "WRONGTYPE" => (ErrorClass::WrongKey, Written::OnlyByScript),
        "WRONGPASS" => (ErrorClass::Lasting, Written::Never),
        "UNKILLABLE" => (ErrorClass::Lasting, Written::Maybe),
        "OOM" => (ErrorClass::OutOfMemory, Written::OnlyByScript),
        "ASK" | "MOVED" => (ErrorClass::Redirect, Written::Never),
        "BUSY" | "CLUSTERDOWN" | "LOADING" => (ErrorClass::Unavailable, Written::Never),
        "TRYAGAIN" => (ErrorClass::Passing, Written::Never),
        "MISCONF" | "NOREPLICAS" => (ErrorClass::Passing, Written::OnlyByScript),
        "MASTERDOWN" | "READONLY" => (ErrorClass::Replica, Written::Never),
        "NOAUTH" => (ErrorClass::NoLogin, Written::Never),
        "ERR" => (ErrorClass::Generic, Written::Maybe),
        _ => (ErrorClass::Other, Written::Maybe),
    }
}
