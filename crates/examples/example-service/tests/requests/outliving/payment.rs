//! A payment whose `INSERT` or `COMMIT` is slow, on a real PostgreSQL.

use std::net::TcpStream;

use axum::Router;
use axum::routing::post;
use deadpool_postgres::Pool;
use deadpool_postgres::tokio_postgres::NoTls;
use redlock_tests::harness::{HANG_LIMIT, own_servers, wait_until};
use redlock_tokio::{Error, Manager, Renewal};

use super::{HttpServer, patient_manager, status_of};
use crate::database::{self, Blocker, query};
use crate::service::{Reply, hang_up, send};

const ORDER: i64 = 7;
const RESOURCE: &str = "lock:orders:7";

const SLOW_INSERT: &str = "TRIGGER slow BEFORE INSERT ON payments";
const SLOW_COMMIT: &str = "CONSTRAINT TRIGGER slow AFTER INSERT ON payments INITIALLY DEFERRED";

const SELECT: &str = "SELECT 1 FROM payments WHERE order_id = $1";
const INSERT: &str = "INSERT INTO payments (order_id) VALUES ($1)";

include!("listings/pay.rs");
include!("listings/insert_payment.rs");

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
    let (servers, slow) = start(&nodes[0].url(), trigger, |manager, pool| async move {
        pay(&manager, &pool, ORDER).await
    });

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
    query("CREATE TABLE payments (order_id BIGINT NOT NULL)");

    let servers = [(); 2].map(|()| {
        let (manager, pool) = (patient_manager(url), pool());
        let handle = move || async move { handler(manager, pool).await.map_err(status_of) };
        HttpServer::start(Router::new().route("/pay", post(handle)))
    });
    (servers, Blocker::start(trigger))
}

async fn insert_without_transaction(pool: &Pool) -> anyhow::Result<()> {
    let client = pool.get().await?;
    if client.query(SELECT, &[&ORDER]).await?.is_empty() {
        client.execute(INSERT, &[&ORDER]).await?;
    }
    Ok(())
}

fn pool() -> Pool {
    let config = deadpool_postgres::Config {
        url: Some(database::url()),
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

fn payments() -> usize {
    query("SELECT order_id FROM payments").len()
}
