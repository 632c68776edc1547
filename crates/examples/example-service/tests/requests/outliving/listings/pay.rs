use tokio_util::task::TaskTracker;

async fn pay(tasks: &TaskTracker, lock: Lock, pool: Pool, order: i64) -> anyhow::Result<()> {
    let task = tasks.spawn(async move { lock.run(async |_lease| insert_payment(&pool, order).await).await });
    task.await?.map_err(Error::from)? // the next chapter explains these errors
}

// Call this when the HTTP server has stopped.
async fn shut_down(tasks: &TaskTracker, manager: &Manager) {
    tasks.close();
    tasks.wait().await;
    manager.close().await;
}
