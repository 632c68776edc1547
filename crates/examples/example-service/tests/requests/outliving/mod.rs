//! Requests, transactions and streams that outlive their lease, each beside the form that the manual
//! prints. The file in `listings` is a copy of the guide's form.

mod payment;
mod stream;

use axum::Router;
use axum::http::StatusCode;
use redlock_tests::harness::HANG_LIMIT;
use redlock_tests::manual::code_blocks;
use redlock_tokio::{Config, Error, Manager};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

#[test]
fn listing_is_that_of_the_guide() {
    let page = include_str!("../../../../../../docs/guide/2-holding-a-lease.md");

    assert!(code_blocks(page).any(|(_, code)| code == include_str!("listings/pay.rs")));
}

/// An HTTP server in this process. It stops when this is dropped.
struct HttpServer {
    address: String,
    _runtime: Runtime,
}

impl HttpServer {
    fn start(app: Router) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        runtime.spawn(axum::serve(listener, app).into_future());
        Self {
            address,
            _runtime: runtime,
        }
    }
}

/// Makes a manager whose leases and calls do not time out on a busy machine.
fn patient_manager(url: &str) -> Manager {
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    Manager::single(url, config.build().unwrap()).unwrap()
}

/// Returns 409 for a taken lock, 503 for a lost lease, and 500 for any other error.
fn status_of(error: anyhow::Error) -> StatusCode {
    eprintln!("{error:#}");
    match error.downcast_ref() {
        Some(error) if error.is_taken() => StatusCode::CONFLICT,
        Some(Error::LockLost(_)) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
