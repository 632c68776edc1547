async fn pay(manager: &Manager, pool: &Pool, order: i64) -> anyhow::Result<()> {
    let (manager, pool) = (manager.clone(), pool.clone()); // a task cannot borrow them
    let task = tokio::spawn(async move {
        let lock = manager.lock(format!("lock:orders:{order}")).auto_renew(Renewal::ThirdOfTtl);
        lock.run(async |_lease| insert_payment(&pool, order).await).await
    });
    task.await?.map_err(Error::from)? // the next chapter explains these errors
}
