//! A link with a rate towards the server. All connections share its buffer, so a large write delays the small ones behind it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep_until};

/// Relays to `target` with this many bytes a second, until the runtime ends. Returns the URL of the relay.
pub(super) async fn start(target: &str, rate: u32) -> io::Result<String> {
    let (listener, target) = (TcpListener::bind("127.0.0.1:0").await?, target.to_owned());
    let (url, free_at) =
        (format!("redis://{}/", listener.local_addr()?), Arc::new(Mutex::new(Instant::now())));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, target.clone(), rate, Arc::clone(&free_at)));
        }
    });
    Ok(url)
}

async fn serve(
    mut client: TcpStream,
    target: String,
    rate: u32,
    free_at: Arc<Mutex<Instant>>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut requests, mut to_client), (mut replies, mut to_server)) = (client.split(), server.split());
    // With 16 kB each, a connection has up to 4 MB in the buffer, as much as Linux lets a socket send.
    let (sender, mut buffered) = mpsc::channel(256);
    let read = async move {
        let mut bytes = vec![0; 16_384];
        while let Ok(length @ 1..) = requests.read(&mut bytes).await {
            let mut free_at = free_at.lock().await;
            *free_at = Instant::now().max(*free_at) + Duration::from_secs(length as u64) / rate;
            let part = (*free_at, bytes[..length].to_vec());
            drop(free_at);
            if sender.send(part).await.is_err() {
                break;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = buffered.recv().await {
            sleep_until(due).await;
            to_server.write_all(&bytes).await?;
        }
        to_server.shutdown().await
    };
    tokio::join!(read, write, tokio::io::copy(&mut replies, &mut to_client)).1
}
