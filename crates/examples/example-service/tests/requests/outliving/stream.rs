//! A response whose body is streamed after its handler has returned.

#[path = "../../../src/body.rs"]
mod body;

use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::routing::get;
use futures_util::{StreamExt as _, stream};
use redlock_tests::harness::{HANG_LIMIT, own_servers, wait_until};
use redlock_tokio::{Config, Error, Lease, Lock, Manager, MemoryServer, Tokio};
use tokio::time::sleep;

use super::{HttpServer, patient_manager, status_of};
use crate::service::{Reply, send};

const ORDER: i64 = 7;
const RESOURCE: &str = "lock:receipt";
const GET: &str = "GET /receipt";

/// How long each page after the first takes. In real time, no test lasts that long.
const PAGE_TIME: Duration = Duration::from_secs(3_600);

fn receipt(lease: Lease, order: i64) -> Body {
    let pages = stream::iter(1..=3).then(move |page| render(order, page));
    body::body_with_lease(lease, pages.boxed())
}

async fn render(_order: i64, page: u32) -> String {
    if page > 1 {
        sleep(PAGE_TIME).await;
    }
    format!("page {page}\n")
}

#[test]
fn run_in_the_handler_lets_two_streams_work_at_once() {
    let Some(nodes) = own_servers(1) else { return };
    let lock = patient_manager(&nodes[0].url()).lock(RESOURCE);
    let handler = move || async move {
        let body = lock.run(async |_lease| body_without_lease()).await;
        body.unwrap()
    };
    let server = HttpServer::start(Router::new().route("/receipt", get(handler)));

    let clients = [(); 2].map(|()| begin_reading(&server));

    assert_eq!(nodes[0].get(RESOURCE), None);
    drop(clients);
}

#[test]
fn run_in_a_middleware_lets_two_streams_work_at_once() {
    let Some(nodes) = own_servers(1) else { return };
    let lock = patient_manager(&nodes[0].url()).lock(RESOURCE);
    let middleware = move |request: Request, next: Next| {
        let lock = lock.clone();
        async move {
            let response = lock.run(async |_lease| next.run(request).await).await;
            response.unwrap()
        }
    };
    let app = Router::new().route("/receipt", get(async || body_without_lease()));
    let server = HttpServer::start(app.layer(from_fn(middleware)));

    let clients = [(); 2].map(|()| begin_reading(&server));

    assert_eq!(nodes[0].get(RESOURCE), None);
    drop(clients);
}

#[test]
fn stream_that_owns_the_lease_excludes_another_until_its_client_disconnects() {
    let Some(nodes) = own_servers(1) else { return };
    let lock = patient_manager(&nodes[0].url()).lock(RESOURCE);
    let handler = move || async move {
        match lock.acquire().await {
            Ok(lease) => Ok(receipt(lease, ORDER)),
            Err(error) => Err(status_of(error.into())),
        }
    };
    let server = HttpServer::start(Router::new().route("/receipt", get(handler)));

    let first = begin_reading(&server);
    assert_eq!(Reply::read(send(&server.address, GET)).status, 409);

    drop(first);
    wait_until("the lease is released", HANG_LIMIT, || {
        nodes[0].get(RESOURCE).is_none()
    });
    begin_reading(&server);
}

#[tokio::test(start_paused = true)]
async fn stream_sends_all_pages_and_releases_the_lease() {
    let lock = renewed_lock(&MemoryServer::new(Tokio::default()));
    let body = receipt(lock.acquire().await.unwrap(), ORDER);

    let text = to_bytes(body, usize::MAX).await.unwrap();

    assert_eq!(text, "page 1\npage 2\npage 3\n");
    assert!(lock.try_acquire().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn stream_fails_if_its_lease_is_lost() {
    let server = MemoryServer::new(Tokio::default());
    let lock = renewed_lock(&server);
    let body = receipt(lock.acquire().await.unwrap(), ORDER);

    server.remove(RESOURCE);

    let error = to_bytes(body, usize::MAX).await.unwrap_err();
    assert!(error.to_string().contains("the lease was lost"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn stream_that_is_not_read_keeps_the_lease_unless_max_hold_is_set() {
    let lock = renewed_lock(&MemoryServer::new(Tokio::default()));

    let unread = receipt(lock.acquire().await.unwrap(), ORDER);
    sleep(PAGE_TIME).await;
    assert!(lock.try_acquire().await.is_err());
    drop(unread);

    let (max_hold, ttl) = (Duration::from_secs(2), Duration::from_secs(30));
    let lock = lock.configure(|settings| settings.max_hold(max_hold));
    let _unread = receipt(lock.acquire().await.unwrap(), ORDER);
    sleep(2 * max_hold).await;
    assert!(lock.try_acquire().await.is_err());
    sleep(ttl).await;
    assert!(lock.try_acquire().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn stream_fails_at_its_end_if_the_key_is_gone_since_the_last_renewal() {
    let server = MemoryServer::new(Tokio::default());
    let lease = renewed_lock(&server).acquire().await.unwrap();
    let body = body::body_with_lease(lease, stream::iter(["page".to_owned()]).boxed());

    server.remove(RESOURCE);

    let error = to_bytes(body, usize::MAX).await.unwrap_err();
    assert!(error.to_string().contains("the lease was lost"), "{error}");
}

fn renewed_lock(server: &MemoryServer) -> Lock {
    let manager = Manager::single(server, Config::default()).unwrap();
    manager.lock(RESOURCE)
}

fn body_without_lease() -> Body {
    let pages = stream::iter(1..=3).then(|page| render(ORDER, page));
    Body::from_stream(pages.map(Ok::<_, Error>))
}

/// Sends a request, and waits for the first page. The stream then works on the second.
fn begin_reading(server: &HttpServer) -> TcpStream {
    let client = send(&server.address, GET);
    let mut lines = BufReader::new(&client).lines();
    assert!(lines.any(|line| line.unwrap() == "page 1"));
    client
}
