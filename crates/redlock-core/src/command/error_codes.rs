//! The table of what the error codes of a server mean.

/// What may cure an error of a server. For `redlock-driver`, and not part of the API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorClass {
    /// The server does not have the script with this digest.
    NoScript,
    /// The user has no right to the command or to a key.
    Forbidden,
    /// The state of the server or of the keys does not allow the command, and waiting does not help.
    Lasting,
    /// The server cannot write at the moment.
    Passing,
    /// The server is a replica. Another connection may lead to the primary.
    Replica,
    /// The login has expired. Another connection logs in again.
    NoLogin,
    /// The code says nothing.
    Other,
}

/// Whether a command may have written before its error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// The server refuses a command before it runs, or a script before its first write: the state that the code
    /// reports cannot change while a script runs.
    Never,
    OnlyByScript,
    Maybe,
}

/// Looks up an error code.
pub(super) fn meaning(code: &str) -> (ErrorClass, Written) {
    match code {
        "NOSCRIPT" => (ErrorClass::NoScript, Written::Never),
        "NOPERM" => (ErrorClass::Forbidden, Written::Never),
        "CROSSSLOT" | "WRONGPASS" => (ErrorClass::Lasting, Written::Never),
        "OOM" | "WRONGTYPE" => (ErrorClass::Lasting, Written::OnlyByScript),
        "UNKILLABLE" => (ErrorClass::Lasting, Written::Maybe),
        "ASK" | "BUSY" | "CLUSTERDOWN" | "LOADING" | "MOVED" | "TRYAGAIN" => {
            (ErrorClass::Passing, Written::Never)
        }
        "MISCONF" | "NOREPLICAS" => (ErrorClass::Passing, Written::OnlyByScript),
        "MASTERDOWN" | "READONLY" => (ErrorClass::Replica, Written::Never),
        "NOAUTH" => (ErrorClass::NoLogin, Written::Never),
        _ => (ErrorClass::Other, Written::Maybe),
    }
}
