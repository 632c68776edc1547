async fn write_first(lock: &Lock, order: i64) -> anyhow::Result<Lease> {
    let lease = lock.acquire().await?;
    let task = tokio::spawn(async move {
        lease.run(write(order)).await??;
        Ok(lease)
    });
    task.await?
}
