//! Tells an adapter to which addresses it connects, and tells the driver how far it has come.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use redlock_core::ConnectStep;

use super::pushes::PushSender;
use crate::runtime::on_thread;

/// Asks the system for the addresses of a host, and goes on while it is not polled. For the crates
/// of this workspace, and not part of the API.
pub type LookUp = BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

/// Asks the resolver of the system for the addresses of a host. For the adapters of this workspace,
/// and not part of the API.
pub fn system_look_up(host: &str, port: u16) -> LookUp {
    let address = (host.to_owned(), port);
    Box::pin(async move {
        match address.0.parse() {
            Ok(ip) => Ok(vec![SocketAddr::new(ip, port)]),
            Err(_) => on_thread(move || Ok(address.to_socket_addrs()?.collect())).await,
        }
    })
}

/// The way to a server whose host has been looked up. For the adapters of this workspace, and not
/// part of the API.
#[derive(Clone)]
pub struct Route {
    /// The addresses of the server.
    pub addresses: Vec<SocketAddr>,
    /// Set if the connection is to pass on push messages.
    pub pushes: Option<PushSender>,
    on_step: Arc<dyn Fn(ConnectStep) + Send + Sync>,
}

impl Route {
    /// Makes a route whose steps are not reported.
    #[must_use]
    pub fn new(addresses: Vec<SocketAddr>, pushes: Option<PushSender>) -> Self {
        Self {
            addresses,
            pushes,
            on_step: Arc::new(drop),
        }
    }

    pub(crate) fn reporting_to(
        self,
        on_step: impl Fn(ConnectStep) + Send + Sync + 'static,
    ) -> Self {
        Self {
            on_step: Arc::new(on_step),
            ..self
        }
    }

    /// Reports that this step begins.
    pub fn reach(&self, step: ConnectStep) {
        (self.on_step)(step);
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}
