async fn insert_payment(pool: &Pool, order: i64) -> anyhow::Result<()> {
    let mut client = pool.get().await?;
    let transaction = client.transaction().await?;
    let paid = transaction.query("SELECT 1 FROM payments WHERE order_id = $1", &[&order]).await?;
    if paid.is_empty() {
        transaction.execute("INSERT INTO payments (order_id) VALUES ($1)", &[&order]).await?;
    }
    Ok(transaction.commit().await?)
}
