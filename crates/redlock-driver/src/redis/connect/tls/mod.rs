//! The certificates of a TLS connection. This file finds the name that the certificate of a server is for.
//!
//! The `redis` crate checks a certificate against one name. So each name takes a handshake of its own.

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
    /// The name that was right the last time, by the address of the server. All servers of a node share it.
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
        for name in names
            .into_iter()
            .filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case(host))
        {
            if !others.iter().any(|other| other.eq_ignore_ascii_case(name)) {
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

    /// Connects with the name that was right the last time. If the certificate is for another, it tries the other
    /// names at the same time.
    ///
    /// `attempt` gets a name, or `None` for the host. It returns `None` if the runtime cannot open such a connection.
    pub(crate) async fn connect<'a, C>(
        &'a self,
        address: Arc<str>,
        attempt: impl Fn(Option<&'a str>) -> BoxFuture<'a, RedisResult<Option<C>>>,
    ) -> RedisResult<Option<C>> {
        let name = |index: Option<usize>| Some(self.names.get(index?)?.as_str());
        let last = lock(&self.accepted)
            .get(&address)
            .and_then(|last| self.names.iter().position(|it| it == last));
        let mut error = match attempt(name(last)).await {
            Err(error) if is_for_another_name(&error) => error,
            result => return result,
        };
        let others = (0..self.names.len())
            .map(Some)
            .chain([None])
            .filter(|index| *index != last);
        let mut running: FuturesUnordered<_> = others
            .map(|index| attempt(name(index)).map(move |result| (index, result)))
            .collect();
        while let Some((index, result)) = running.next().await {
            match result {
                Ok(Some(connection)) => {
                    self.remember(address, name(index));
                    return Ok(Some(connection));
                }
                // Any other error, such as a wrong password, is reported in preference to a wrong name. If all names are
                // wrong, the error is that for the host.
                Err(other)
                    if is_for_another_name(&error)
                        && (index.is_none() || !is_for_another_name(&other)) =>
                {
                    error = other;
                }
                Ok(None) | Err(_) => {}
            }
        }
        Err(error)
    }

    fn remember(&self, address: Arc<str>, name: Option<&str>) {
        let mut accepted = lock(&self.accepted);
        if accepted.len() >= MOST_SERVERS {
            accepted.clear();
        }
        match name {
            Some(name) => accepted.insert(address, name.to_owned()),
            None => accepted.remove(&address),
        };
    }
}

/// Whether rustls has refused a certificate because of its name. It verifies the CA and the dates first.
pub(crate) fn is_for_another_name(error: &RedisError) -> bool {
    codec::connect_cause(error, None).problem() == Problem::WrongName
}

/// For how many servers a name is kept. In Kubernetes, each restart gives a server another address.
const MOST_SERVERS: usize = 1_024;
