//! Requests, transactions and streams that outlive their lease, each beside the form that the guide
//! prints. The files in `listings` are copies of those forms.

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
fn listings_are_those_of_the_guide() {
    let page = include_str!("../../../../../../docs/guide/2-holding-a-lease.md");

    for listing in [
        include_str!("listings/insert_payment.rs"),
        include_str!("listings/pay.rs"),
        include_str!("listings/receipt.rs"),
        include_str!("listings/write_first.rs"),
    ] {
        assert!(
            code_blocks(page).any(|(_, code)| code == listing),
            "{listing}"
        );
    }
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

/// Returns 409 for a taken lock, and 500 for any other error.
fn status_of(error: anyhow::Error) -> StatusCode {
    eprintln!("{error:#}");
    match error.downcast_ref() {
        Some(Error::NotAcquired(failure)) if failure.is_taken() => StatusCode::CONFLICT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
