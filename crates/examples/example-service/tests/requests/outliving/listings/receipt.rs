use axum::body::Body;
use futures_util::stream;

async fn receipt(lock: &Lock, order: i64) -> anyhow::Result<Body> {
    let lease = lock.acquire().await?;
    let pages = stream::try_unfold((lease, 1), move |(lease, page)| async move {
        if page > 3 {
            return anyhow::Ok(None); // drops the lease
        }
        let text: String = lease.run(render(order, page)).await?;
        Ok(Some((text, (lease, page + 1))))
    });
    Ok(Body::from_stream(pages))
}
