//! The certificates of a TLS connection. This file finds the name that the certificate of a server
//! is for.
//!
//! The `redis` crate checks a certificate against one name. So each name takes a handshake of its
//! own.

pub(super) mod probe;
#[cfg(feature = "certificates")]
mod provider;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redis::{RedisError, RedisResult};
use redlock_core::Problem;

#[cfg(feature = "certificates")]
pub(crate) use self::provider::{Certificates, CertificatesFn};
use crate::redis::codec;
use crate::runtime::lock;

/// The names that the certificate of a server may be for, besides its host.
#[derive(Clone, Default)]
pub(crate) struct OtherNames {
    names: Vec<String>,
    /// The name that was right the last time, by the address of the server. All servers of a node
    /// share it.
    accepted: Arc<Mutex<BTreeMap<Arc<str>, String>>>,
}

impl OtherNames {
    /// Returns the names for another server of the same node, whose host is `host`.
    pub(crate) fn for_host<'a>(
        &self,
        host: &str,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut others: Vec<String> = Vec::new();
        for name in names {
            let is_known = name.eq_ignore_ascii_case(host)
                || others.iter().any(|other| other.eq_ignore_ascii_case(name));
            if !name.is_empty() && !is_known {
                others.push(name.to_owned());
            }
        }

        Self {
            names: others,
            accepted: Arc::clone(&self.accepted),
        }
    }

    pub(crate) fn all(&self) -> &[String] {
        &self.names
    }

    /// Connects with the name that was right the last time. If the certificate is for another, it
    /// tries the other names at the same time.
    ///
    /// `attempt` gets a name, or `None` for the host. It returns `None` if the runtime cannot open
    /// such a connection.
    pub(crate) async fn connect<'a, C>(
        &'a self,
        address: Arc<str>,
        attempt: impl Fn(Option<&'a str>) -> BoxFuture<'a, RedisResult<Option<C>>>,
    ) -> RedisResult<Option<C>> {
        let last = self.last_accepted(&address);
        let mut error = match attempt(last).await {
            Err(error) if is_for_another_name(&error) => error,
            result => return result,
        };

        let mut running = FuturesUnordered::new();
        for name in self.names_and_host() {
            if name != last {
                running.push(attempt(name).map(move |result| (name, result)));
            }
        }

        while let Some((name, result)) = running.next().await {
            match result {
                Ok(Some(connection)) => {
                    self.remember(address, name);
                    return Ok(Some(connection));
                }
                Ok(None) => {}
                Err(other) => {
                    // Any other error, such as a wrong password, is reported in preference to a
                    // wrong name. If all names are wrong, the error is that for the host.
                    let says_more = name.is_none() || !is_for_another_name(&other);
                    if says_more && is_for_another_name(&error) {
                        error = other;
                    }
                }
            }
        }
        Err(error)
    }

    /// Returns each name, and then `None` for the host.
    fn names_and_host(&self) -> Vec<Option<&str>> {
        let names = self.names.iter().map(|name| Some(name.as_str()));
        names.chain([None]).collect()
    }

    /// Returns the name that was right the last time at this address, if it is still allowed.
    fn last_accepted(&self, address: &str) -> Option<&str> {
        let accepted = lock(&self.accepted);
        let last = accepted.get(address)?;
        self.names.iter().find(|it| *it == last).map(String::as_str)
    }

    fn remember(&self, address: Arc<str>, name: Option<&str>) {
        let mut accepted = lock(&self.accepted);
        if accepted.len() >= MAX_SERVERS {
            accepted.clear();
        }
        match name {
            Some(name) => accepted.insert(address, name.to_owned()),
            None => accepted.remove(&address),
        };
    }
}

/// Whether rustls has refused a certificate because of its name. It verifies the CA and the dates
/// first.
pub(crate) fn is_for_another_name(error: &RedisError) -> bool {
    codec::connect_cause(error, None).problem() == Problem::WrongName
}

/// For how many servers a name is kept. In Kubernetes, each restart gives a server another address.
const MAX_SERVERS: usize = 1_024;
