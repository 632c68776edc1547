//! The first step of `docs/recipes/http-service.md`: a lock for each order, without a database.

use std::env;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use redlock_tokio::{Config, Error, Manager};

async fn ship_order(manager: &Manager, order: i64) -> anyhow::Result<()> {
    let lock = manager.lock(format!("lock:{{orders}}:{order}")); // such as lock:{orders}:42
    // If the client disconnects, the task keeps the lease until the work has ended.
    let task = tokio::spawn(async move {
        lock.run(async |_lease| tokio::time::sleep(Duration::from_secs(5)).await)
            .await
    });
    // Without `map_err`, the downcast in `ship` would find no `Error`.
    task.await?.map_err(Error::from)?;
    Ok(())
}

async fn ship(
    State(manager): State<Manager>,
    Path(order): Path<i64>,
) -> (StatusCode, &'static str) {
    let Err(error) = ship_order(&manager, order).await else {
        return (StatusCode::OK, "shipped\n");
    };
    match error.downcast_ref::<Error>() {
        Some(error) if error.is_taken() => (StatusCode::CONFLICT, "in progress\n"),
        _ => {
            eprintln!("{error:#}");
            (StatusCode::SERVICE_UNAVAILABLE, "try again later\n")
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = env::var("REDLOCK_NODES").or(Err("set REDLOCK_NODES to the URL of your Redis"))?;
    let address = env::var("LISTEN").or(Err("set LISTEN to an address such as 127.0.0.1:3000"))?;
    let manager = Manager::single(url, Config::default())?;
    let app = axum::Router::new().route("/orders/{order}/ship", axum::routing::post(ship));
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, app.with_state(manager)).await?)
}
