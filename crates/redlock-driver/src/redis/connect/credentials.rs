//! Credentials that a provider returns anew for each connection.

use std::error::Error as _;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::{fmt, mem};

use futures_util::{Stream, StreamExt as _, stream};
use redis::{BasicAuth, Client, RedisError, RedisResult, StreamingCredentialsProvider};
use redlock_core::{Cause, Instant, Problem};
use tracing::warn;

use super::dial::without_panic;
use super::url::{fixed_part, node_name, settings_of, with_settings};
use crate::io_cause::io_cause;
use crate::log_target;
use crate::redis::codec;
use crate::runtime::{Runtime, lock, timeout};

/// Makes a provider of credentials from a function, which is called for each new connection.
///
/// Pass it to [`Address::set_credentials_provider`](crate::Address::set_credentials_provider), or
/// to the `redis` crate's builder of cluster clients. An empty user name means the one in the
/// address, or else the server's default user.
///
/// ```
/// # use redlock_driver::{Address, BasicAuth, credentials_fn};
/// let credentials = credentials_fn(|| async {
///     let token = std::fs::read_to_string("/run/secrets/redis-token")?;
///     Ok(BasicAuth::new("locker".into(), token.trim_end().into()))
/// });
/// let node = Address::from("rediss://redis-a:6380").set_credentials_provider(credentials);
/// ```
pub fn credentials_fn<F, T>(provide: F) -> CredentialsFn<F>
where
    F: Fn() -> T + Send + Sync,
    T: Future<Output = RedisResult<BasicAuth>> + Send + 'static,
{
    CredentialsFn(provide)
}

/// A provider of credentials that calls a function: see [`credentials_fn`].
#[derive(Clone)]
pub struct CredentialsFn<F>(F);

impl<F, T> StreamingCredentialsProvider for CredentialsFn<F>
where
    F: Fn() -> T + Send + Sync,
    T: Future<Output = RedisResult<BasicAuth>> + Send + 'static,
{
    /// Yields the credentials once: a connection keeps those with which it was opened.
    fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send + 'static>> {
        Box::pin(stream::once((self.0)()).chain(stream::pending()))
    }
}

impl<F> fmt::Debug for CredentialsFn<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialsFn").finish_non_exhaustive()
    }
}

/// The provider of credentials for one server.
pub(crate) struct Login {
    provider: Arc<dyn StreamingCredentialsProvider>,
    /// The last credentials that it has returned.
    last: Mutex<Option<BasicAuth>>,
    /// Why these are still in use, if it has failed since.
    failure: Mutex<Option<Cause>>,
}

impl Login {
    pub(crate) fn new(provider: Arc<dyn StreamingCredentialsProvider>) -> Self {
        Self {
            provider,
            last: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// Returns the same client with the current credentials. If the provider fails, it has the
    /// previous ones, and the cause is returned with it.
    pub(super) async fn client(
        &self,
        runtime: &impl Runtime,
        deadline: Instant,
        client: &Client,
    ) -> Result<(Client, Option<Cause>), Cause> {
        let current = without_panic(self.ask(runtime, deadline)).await;
        let failure = current.as_ref().err().cloned();
        let credentials = match current {
            Ok(current) => {
                *lock(&self.last) = Some(current.clone());
                current
            }
            Err(cause) => lock(&self.last).clone().ok_or(cause)?,
        };

        // Of several failures in a row, only the first is logged.
        let last_failure = mem::replace(&mut *lock(&self.failure), failure.clone());
        if let Some(cause) = &failure
            && last_failure.is_none()
        {
            warn!(
                target: log_target::CREDENTIALS, node = %node_name(client), %cause,
                "using the previous credentials until the new ones are usable"
            );
        }

        let mut settings = settings_of(client).clone();
        settings = settings.set_password(credentials.password());
        if !credentials.username().is_empty() {
            settings = settings.set_username(credentials.username());
        }

        with_settings(client, settings)
            .map(|client| (client, failure))
            .map_err(|error| codec::connect_cause(&error, self.password().as_deref()))
    }

    /// Returns why the previous credentials are in use, if they are.
    pub(crate) fn failure(&self) -> Option<Cause> {
        lock(&self.failure).clone()
    }

    /// The last password, to be removed from the texts of errors.
    pub(super) fn password(&self) -> Option<String> {
        lock(&self.last)
            .as_ref()
            .map(|last| last.password().to_owned())
    }

    /// Returns the first credentials that the provider yields.
    async fn ask(&self, runtime: &impl Runtime, deadline: Instant) -> Result<BasicAuth, Cause> {
        let no_credentials = |why: &str| Problem::NoCredentials.cause().and(format!(": {why}"));
        let mut credentials = self.provider.subscribe();
        let Some(next) = timeout::timeout_at(runtime, deadline, credentials.next()).await else {
            return Err(no_credentials("the provider takes too long"));
        };
        let Some(result) = next else {
            return Err(no_credentials("the provider has ended"));
        };

        result.map_err(|error| match codec::io_error(&error).and_then(io_cause) {
            // A shortage, as of file descriptors, is not the fault of the provider.
            Some(shortage) => shortage,
            None => no_credentials(&reason(&error)),
        })
    }
}

/// Returns the part of a provider's error that can be shown. Texts that were made at run time are
/// left out, because they may have a secret.
pub(super) fn reason(error: &RedisError) -> String {
    if let Some(code) = error.code() {
        return code.to_owned();
    }

    match codec::io_error(error) {
        Some(error) => {
            io_cause(error).map_or_else(|| error.kind().to_string(), |cause| cause.brief())
        }
        None if error.source().is_some() => error.category().to_owned(),
        None => fixed_part(&error.to_string()).to_owned(),
    }
}
