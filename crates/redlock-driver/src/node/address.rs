//! The address of a server, with its credentials.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use redis::StreamingCredentialsProvider;
use redlock_core::ConfigError;

use crate::redis::{Server, parse_url, usable};

/// The address of a server: a URL or a `redis::Client`. If its credentials change, add a
/// [provider](Self::set_credentials_provider).
#[derive(Clone)]
pub struct Address {
    form: Form,
    credentials: Option<Arc<dyn StreamingCredentialsProvider>>,
}

#[derive(Clone)]
enum Form {
    Url(String),
    Client(Box<redis::Client>),
}

/// An address never changes, so a panic leaves none half changed.
impl UnwindSafe for Address {}
impl RefUnwindSafe for Address {}

impl Address {
    /// Uses `provider` instead of the user and password in the address. It is asked for each new connection. Use it for
    /// passwords that change while the program runs, and for tokens that expire after minutes.
    ///
    /// The provider must return within the time for connecting, which is at least one second. If it needs longer, it
    /// must prepare the credentials in advance. If it fails, connecting fails. Error messages show only those parts of
    /// its error that cannot contain a secret: a fixed text, the kind of an I/O error, or the error code of a server.
    ///
    /// A connection keeps the credentials that it was opened with. While it is in use, it is replaced every 30 seconds,
    /// and at once if the server replies `NOAUTH`.
    #[must_use]
    pub fn set_credentials_provider(self, provider: impl StreamingCredentialsProvider + 'static) -> Self {
        Self { credentials: Some(Arc::new(provider)), ..self }
    }

    /// Checks the address.
    pub(crate) fn server(self) -> Result<Server, ConfigError> {
        let client = match self.form {
            Form::Url(url) => parse_url(&url)?,
            Form::Client(client) => *client,
        };
        usable(&client)?;
        Ok(match self.credentials {
            Some(provider) => Server::with_provider(client, provider),
            None => client.into(),
        })
    }
}

impl From<Form> for Address {
    fn from(form: Form) -> Self {
        Self { form, credentials: None }
    }
}

impl From<&str> for Address {
    fn from(url: &str) -> Self {
        url.to_owned().into()
    }
}

impl From<String> for Address {
    fn from(url: String) -> Self {
        Form::Url(url).into()
    }
}

impl From<&String> for Address {
    fn from(url: &String) -> Self {
        url.clone().into()
    }
}

impl From<redis::Client> for Address {
    fn from(client: redis::Client) -> Self {
        Form::Client(Box::new(client)).into()
    }
}

impl fmt::Debug for Address {
    /// Does not show the address, because it may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Address").finish_non_exhaustive()
    }
}
