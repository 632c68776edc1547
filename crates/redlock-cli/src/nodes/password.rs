//! Reads the password from a file or from the environment.

use std::path::Path;
use std::sync::Arc;
use std::{env, io};

use redis::{ErrorKind, RedisResult};
use redlock_driver::on_thread;
#[cfg(feature = "etcd")]
use redlock_etcd::EtcdNode;
use redlock_tokio::{BasicAuth, StreamingCredentialsProvider, credentials_fn};

use super::file::{self, SizeLimit};
use crate::args::{NodeArgs, pasted};
use crate::exit::Failure;
use crate::parent_leases;

/// The environment variable with the password.
pub(super) const PASSWORD: &str = "REDLOCK_PASSWORD";

/// The advice for a missing password under `redlock run`, where the variable may have been set.
pub(super) const NOT_PASSED_ON: &str = "the outer redlock run does not pass on REDLOCK_PASSWORD: \
    put the password into a file for --password-file";

const MAX_FILE_SIZE: SizeLimit = SizeLimit {
    bytes: 64 * 1_024,
    text: "64 KiB",
};

/// The password for all nodes whose URL has none.
#[derive(Clone)]
pub(super) struct Password {
    /// The password when the program started.
    pub(super) initial: String,
    /// The file that has the current password, if it can be read again.
    file: Option<Arc<Path>>,
}

impl Password {
    /// Returns the password of the file that `--password-file` names, or that of the environment.
    pub(super) fn from_args(args: &NodeArgs) -> Result<Option<Self>, Failure> {
        match (&args.password_file, env::var(PASSWORD)) {
            (Some(path), _) => Self::from_file(path).map(Some),
            (None, Ok(stored)) => Ok(Self::from_text(&stored)),
            (None, Err(env::VarError::NotPresent)) => Ok(None),
            (None, Err(env::VarError::NotUnicode(_))) => {
                Err(Failure::usage(format!("{PASSWORD} is not UTF-8")))
            }
        }
    }

    pub(super) fn from_text(stored: &str) -> Option<Self> {
        let password = pasted::trim_stored(stored);
        (!password.is_empty()).then(|| Self {
            initial: password.to_owned(),
            file: None,
        })
    }

    /// Reads the password from a file, and keeps the path so that a new password is noticed.
    fn from_file(path: &Path) -> Result<Self, Failure> {
        let failure =
            |problem: &str| Failure::usage(format!("--password-file {}{problem}", path.display()));

        let bytes = file::read(path, MAX_FILE_SIZE)
            .map_err(|error| failure(&format!(": {}", file::explain(&error))))?;
        let text = str::from_utf8(&bytes)
            .map_err(|_| failure(" is not UTF-8: save it in that encoding"))?;
        let password = Self::from_text(text)
            .ok_or_else(|| failure(" is empty: write the password into it"))?;

        // A pipe, such as `<(...)` of a shell or `/dev/stdin`, can be read only once.
        Ok(Self {
            file: path.is_file().then(|| path.into()),
            ..password
        })
    }

    /// Returns a provider that the library asks for each connection.
    pub(super) fn provider(&self) -> impl StreamingCredentialsProvider + use<> {
        let password = self.clone();
        credentials_fn(move || {
            let current = password.clone().current();
            // An empty user name keeps the one in the address.
            async { Ok(BasicAuth::new(String::new(), current.await?)) }
        })
    }

    /// Returns a node for which the file is read again for each login.
    #[cfg(feature = "etcd")]
    pub(super) fn for_etcd(&self, node: EtcdNode, user: &str) -> EtcdNode {
        let password = self.clone();
        let user = user.to_owned();
        node.user(&user, &self.initial).user_provider(move || {
            let user = user.clone();
            let read = password.clone().read_again();
            async { Ok((user, read.await?)) }
        })
    }

    /// Returns the password for a new connection to Redis.
    async fn current(self) -> RedisResult<String> {
        let password = self.read_again().await?;
        if password.is_empty() {
            let reason = "the file with the password is empty";
            return Err((ErrorKind::AuthenticationFailed, reason).into());
        }
        Ok(password)
    }

    /// Reads the file again, if there is one. The password may be empty.
    async fn read_again(self) -> io::Result<String> {
        let Some(path) = self.file else {
            return Ok(self.initial);
        };

        // On a thread of its own, because a file system that hangs would block renewals.
        let bytes = on_thread(move || file::read(&path, MAX_FILE_SIZE)).await?;
        let text = io::read_to_string(&*bytes)?;
        Ok(pasted::trim_stored(&text).to_owned())
    }
}

/// Creates the error for a user without a password. It does not name the user, which may be a
/// password.
pub(super) fn missing() -> Failure {
    let problem = "the URL has a user before its @, but no password is given";
    if parent_leases::is_nested() {
        return Failure::usage(format!("{problem}; {NOT_PASSED_ON}"));
    }
    Failure::usage(format!(
        "{problem}: put it into {PASSWORD}, or into a file for --password-file"
    ))
}

/// Creates the error of [`missing`] for Redis, where `redis-cli` takes a password in the place of
/// the user.
pub(super) fn missing_for_redis() -> Failure {
    let Failure { message, .. } = missing();
    Failure::usage(format!(
        "{message}. If the text before the @ is the password, it needs a colon before it: write \
         redis://:PASSWORD@HOST in REDLOCK_NODES"
    ))
}

/// Returns what may be wrong with a password that a server has refused.
pub(super) fn suspicion(password: &str) -> Option<&'static str> {
    if password.contains('\0') {
        Some("the password has zero bytes, as text in UTF-16 does: save it as UTF-8")
    } else if password.contains(['\n', '\r']) {
        Some("the password has several lines: leave out all but the password")
    } else if pasted::is_quoted(password) {
        Some("the password has quotation marks around it: leave them out, unless they belong to it")
    } else if pasted::is_placeholder(password) {
        Some("the password looks like a variable that was not replaced")
    } else if password.trim() != password {
        Some(
            "the password begins or ends with a space: leave it out, unless it belongs to the \
             password",
        )
    } else if password.contains("PASSWORD=") || password.starts_with("requirepass ") {
        Some("the password begins with the name of a setting: leave out all but the password")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_line_is_no_password() {
        let password = |text: &str| Password::from_text(text).map(|password| password.initial);
        assert_eq!(password("sesame\n").as_deref(), Some("sesame"));
        assert_eq!((password("\n"), password("")), (None, None));
    }

    #[test]
    fn unusual_passwords_are_described() {
        for (password, words) in [
            ("'sesame'", "quotation marks"),
            ("$REDIS_PASSWORD", "variable"),
            ("${REDIS_PASSWORD}", "variable"),
            ("sesame ", "space"),
            ("\tsesame", "space"),
            ("s\0e\0\n\0", "UTF-16"),
            ("sesame\n# rotated in May", "several lines"),
            ("export REDLOCK_PASSWORD=sesame", "name of a setting"),
        ] {
            assert!(
                suspicion(password).is_some_and(|text| text.contains(words)),
                "{password}"
            );
        }
        for password in ["sesame", "se same", "pa$$word", "{x}", "c2VzYW1l=="] {
            assert_eq!(suspicion(password), None, "{password}");
        }
    }
}
