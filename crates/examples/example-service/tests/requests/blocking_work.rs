//! The guide's handler for work on a thread, with a client that hangs up.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use redlock_tests::harness::{HANG_LIMIT, own_servers, wait_until};
use redlock_tokio::{Config, Error, Manager, Renewal};
use tokio::net::TcpListener;

async fn print_labels(State(manager): State<Manager>, Path(order): Path<i64>) -> StatusCode {
    let lock = manager
        .lock(format!("lock:orders:{order}"))
        .auto_renew(Renewal::ThirdOfTtl);
    let lease = match lock.acquire().await {
        Ok(lease) => lease,
        Err(Error::NotAcquired(failure)) if failure.is_taken() => return StatusCode::CONFLICT,
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE,
    };

    // The thread owns the lease, and releases it when it ends.
    let printed = tokio::task::spawn_blocking(move || {
        for parcel in 1..=3 {
            lease.check()?;
            print_label(order, parcel);
        }
        lease.check()
    });
    match printed.await {
        Ok(Ok(())) => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

static LABELS_BEGUN: AtomicUsize = AtomicUsize::new(0);
static MAY_FINISH: AtomicBool = AtomicBool::new(false);
static HANDLER_ENDED: AtomicBool = AtomicBool::new(false);

fn print_label(_order: i64, _parcel: u8) {
    LABELS_BEGUN.fetch_add(1, Ordering::SeqCst);
    wait_until("the work may finish", HANG_LIMIT, || {
        MAY_FINISH.load(Ordering::SeqCst)
    });
}

/// Shows when axum drops a handler.
struct HandlerGuard;

impl Drop for HandlerGuard {
    fn drop(&mut self) {
        HANDLER_ENDED.store(true, Ordering::SeqCst);
    }
}

async fn guarded(manager: State<Manager>, order: Path<i64>) -> StatusCode {
    let _guard = HandlerGuard;
    print_labels(manager, order).await
}

fn request(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(HANG_LIMIT)).unwrap();
    stream
        .write_all(b"POST /7 HTTP/1.1\r\nhost: shop\r\n\r\n")
        .unwrap();
    stream
}

fn status_line(stream: TcpStream) -> String {
    BufReader::new(stream).lines().next().unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn thread_keeps_its_lease_when_the_client_hangs_up() {
    let Some(nodes) = own_servers(1) else { return };
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    let manager = Manager::single(nodes[0].url(), config.build().unwrap()).unwrap();
    let app = axum::Router::new().route("/{order}", axum::routing::post(guarded));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, app.with_state(manager)).into_future());

    let first = request(address);
    wait_until("the work has begun", HANG_LIMIT, || {
        LABELS_BEGUN.load(Ordering::SeqCst) == 1
    });
    drop(first);
    wait_until("axum has dropped the handler", HANG_LIMIT, || {
        HANDLER_ENDED.load(Ordering::SeqCst)
    });

    assert_eq!(status_line(request(address)), "HTTP/1.1 409 Conflict");
    assert_eq!(LABELS_BEGUN.load(Ordering::SeqCst), 1);

    MAY_FINISH.store(true, Ordering::SeqCst);
    wait_until("the thread has released the lease", HANG_LIMIT, || {
        nodes[0].get("lock:orders:7").is_none()
    });
    assert_eq!(LABELS_BEGUN.load(Ordering::SeqCst), 3);
    assert_eq!(status_line(request(address)), "HTTP/1.1 200 OK");
}
