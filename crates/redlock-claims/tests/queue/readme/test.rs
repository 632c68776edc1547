#[tokio::test(start_paused = true)]
async fn worker_completes_an_item_after_a_hang() {
    let server = redlock_tokio::MemoryServer::new(redlock_tokio::Tokio::default());
    let images = Claims::new(&Manager::single(&server, Config::default()).unwrap(), "thumbnails").unwrap();
    images.add("image-17", "s3://in/17.png").await.unwrap();
    let claim = images.try_claim().await.unwrap().unwrap();
    server.hang();
    work(claim).await;
    server.resume();
    assert_eq!(images.counts().await.unwrap().completed, 1);
}
