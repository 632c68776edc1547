//! A payment whose `INSERT` or `COMMIT` is slow, on a real PostgreSQL.

use std::env;
use std::net::TcpStream;
use std::process::Command;

use axum::Router;
use axum::routing::post;
use deadpool_postgres::Pool;
use deadpool_postgres::tokio_postgres::NoTls;
use redlock_tests::harness::{HANG_LIMIT, own_servers, wait_until};
use redlock_tokio::{Error, Lock, Manager};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use super::{HttpServer, patient_manager, status_of};
use crate::database::{self, Blocker, SLOW_COMMIT, payments};
use crate::log::Log;
use crate::payments::assert_pays_once_through_a_hang_up_and_a_stop;
use crate::service::{Reply, Service, hang_up, send};

const ORDER: i64 = 7;
const RESOURCE: &str = "lock:orders:7";

const SLOW_INSERT: &str = "TRIGGER slow BEFORE INSERT ON payments";

const SELECT: &str = "SELECT 1 FROM payments WHERE order_id = $1";
const INSERT: &str = "INSERT INTO payments (order_id) VALUES ($1)";

include!("listings/pay.rs");

#[test]
fn run_in_the_handler_pays_twice_after_a_hang_up_during_the_insert() {
    assert_pays_twice_after_a_hang_up(SLOW_INSERT, |manager, pool| async move {
        let lock = manager.lock(RESOURCE);
        lock.run(async |_lease| insert_without_transaction(&pool).await)
            .await?
    });
}

#[test]
fn run_in_the_handler_pays_twice_after_a_hang_up_during_the_commit() {
    assert_pays_twice_after_a_hang_up(SLOW_COMMIT, |manager, pool| async move {
        let lock = manager.lock(RESOURCE);
        lock.run(async |_lease| insert_payment(&pool, ORDER).await)
            .await?
    });
}

#[test]
fn run_in_a_task_pays_once_after_a_hang_up_during_the_insert() {
    assert_printed_form_pays_once_after_a_hang_up(SLOW_INSERT);
}

#[test]
fn run_in_a_task_pays_once_after_a_hang_up_during_the_commit() {
    assert_printed_form_pays_once_after_a_hang_up(SLOW_COMMIT);
}

#[test]
fn tracked_task_pays_once_through_a_hang_up_and_a_stop() {
    let Some(nodes) = own_servers(1) else { return };
    let services = [(); 2].map(|()| {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--ignored", "--nocapture", "not_a_test_printed_form"]);
        Service::start_command(command, &nodes[0].url(), &Log::new())
    });

    assert_pays_once_through_a_hang_up_and_a_stop(services, "POST /pay");
}

/// Serves the printed `pay` until SIGTERM, and then calls the printed `shut_down`.
#[tokio::test]
#[ignore = "run by the other test, in a process of its own"]
async fn not_a_test_printed_form() {
    let manager = patient_manager(&env::var("REDLOCK_NODES").unwrap());
    let pool = pool(env::var("DATABASE_URL").unwrap());
    let (tasks, lock) = (TaskTracker::new(), manager.lock(RESOURCE));
    let handler = {
        let tasks = tasks.clone();
        move || async move { pay(&tasks, lock, pool, ORDER).await.map_err(status_of) }
    };

    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    println!("listening on http://{}", listener.local_addr().unwrap());
    axum::serve(listener, Router::new().route("/pay", post(handler)))
        .with_graceful_shutdown(async move { terminate.recv().await.unwrap() })
        .await
        .unwrap();

    shut_down(&tasks, &manager).await;
}

#[test]
fn printed_form_reports_a_lost_lease() {
    let Some(nodes) = own_servers(1) else { return };
    let (servers, slow) = start(&nodes[0].url(), SLOW_COMMIT, printed_form);

    let client = request(&servers[0]);
    slow.wait_for(1);
    nodes[0].del(RESOURCE);
    drop(slow);

    assert_eq!(status(client), 503);
}

#[test]
fn commit_after_run_pays_twice_without_a_hang_up() {
    let Some(nodes) = own_servers(1) else { return };
    let (servers, slow) = start(&nodes[0].url(), SLOW_COMMIT, |manager, pool| async move {
        let mut client = pool.get().await?;
        let transaction = client.transaction().await?;
        let lock = manager.lock(RESOURCE);
        lock.run(async |_lease| {
            if transaction.query(SELECT, &[&ORDER]).await?.is_empty() {
                transaction.execute(INSERT, &[&ORDER]).await?;
            }
            anyhow::Ok(())
        })
        .await??;
        Ok(transaction.commit().await?)
    });

    let first = request(&servers[0]);
    slow.wait_for(1);
    let second = request(&servers[1]);
    slow.wait_for(2);
    drop(slow);

    assert_eq!([first, second].map(status), [200, 200]);
    assert_eq!(payments(), 2);
}

fn assert_pays_twice_after_a_hang_up<F>(trigger: &str, handler: fn(Manager, Pool) -> F)
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let Some(nodes) = own_servers(1) else { return };
    let (servers, slow) = start(&nodes[0].url(), trigger, handler);

    let first = request(&servers[0]);
    slow.wait_for(1);
    hang_up(first);
    wait_until("the lease is released", HANG_LIMIT, || {
        nodes[0].get(RESOURCE).is_none()
    });

    let second = request(&servers[1]);
    slow.wait_for(2);
    drop(slow);

    assert_eq!(status(second), 200);
    wait_until("it has paid twice", HANG_LIMIT, || payments() == 2);
}

fn assert_printed_form_pays_once_after_a_hang_up(trigger: &str) {
    let Some(nodes) = own_servers(1) else { return };
    let (servers, slow) = start(&nodes[0].url(), trigger, printed_form);

    let first = request(&servers[0]);
    slow.wait_for(1);
    hang_up(first);
    assert_eq!(status(request(&servers[1])), 409);

    drop(slow);
    wait_until("the lease is released", HANG_LIMIT, || {
        nodes[0].get(RESOURCE).is_none()
    });
    assert_eq!(payments(), 1);

    assert_eq!(status(request(&servers[1])), 200);
    assert_eq!(payments(), 1);
}

/// Starts two servers with this handler, and makes their payments wait in a trigger.
///
/// Each server has its own pool. With one pool, the second request could get the connection of the
/// first, and so wait for its statement.
fn start<F>(url: &str, trigger: &str, handler: fn(Manager, Pool) -> F) -> ([HttpServer; 2], Blocker)
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let servers = [(); 2].map(|()| {
        let (manager, pool) = (patient_manager(url), pool(database::url()));
        let handle = move || async move { handler(manager, pool).await.map_err(status_of) };
        HttpServer::start(Router::new().route("/pay", post(handle)))
    });
    (servers, Blocker::start(trigger))
}

async fn printed_form(manager: Manager, pool: Pool) -> anyhow::Result<()> {
    pay(&TaskTracker::new(), manager.lock(RESOURCE), pool, ORDER).await
}

/// Pays without fencing, so that only the lease prevents a second payment.
async fn insert_payment(pool: &Pool, order: i64) -> anyhow::Result<()> {
    let mut client = pool.get().await?;
    let transaction = client.transaction().await?;
    if transaction.query(SELECT, &[&order]).await?.is_empty() {
        transaction.execute(INSERT, &[&order]).await?;
    }
    Ok(transaction.commit().await?)
}

async fn insert_without_transaction(pool: &Pool) -> anyhow::Result<()> {
    let client = pool.get().await?;
    if client.query(SELECT, &[&ORDER]).await?.is_empty() {
        client.execute(INSERT, &[&ORDER]).await?;
    }
    Ok(())
}

fn pool(url: String) -> Pool {
    let config = deadpool_postgres::Config {
        url: Some(url),
        ..Default::default()
    };
    config.create_pool(None, NoTls).unwrap()
}

fn request(server: &HttpServer) -> TcpStream {
    send(&server.address, "POST /pay")
}

fn status(client: TcpStream) -> u16 {
    Reply::read(client).status
}
