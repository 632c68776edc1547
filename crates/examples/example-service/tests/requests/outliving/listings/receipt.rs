use axum::body::Body;
use futures_util::stream;

fn receipt(lease: Lease, order: i64) -> Body {
    let pages = stream::try_unfold((lease, 1), move |(lease, page)| async move {
        if page > 3 {
            return anyhow::Ok(None); // drops the lease
        }
        let text: String = lease.run(render(order, page)).await?;
        Ok(Some((text, (lease, page + 1))))
    });
    Body::from_stream(pages)
}
