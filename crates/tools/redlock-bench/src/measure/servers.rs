//! Starts the servers that a workload runs on.

use redis::TlsCertificates;
use redlock_tests::harness::{Server, own_servers};
use redlock_tests::tls::{Authority, TlsServer};

use crate::failure::Failure;

pub(crate) fn servers(count: usize) -> Result<Vec<Server>, Failure> {
    Ok(own_servers(count)
        .ok_or("the bench starts servers of its own: unset REDLOCK_REDIS_ADDRS")?)
}

/// Starts a server with TLS, and returns it with the certificates that a client needs.
pub(crate) fn tls_server() -> (TlsServer, TlsCertificates) {
    // It fails if there is one already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();

    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), false);
    let certificates = TlsCertificates {
        client_tls: None,
        root_cert: Some(authority.certificate().into_bytes()),
    };
    (server, certificates)
}

pub(crate) fn urls(servers: &[Server]) -> Vec<String> {
    servers.iter().map(|server| server.url()).collect()
}
