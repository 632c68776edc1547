//! Delays one direction of a relayed connection.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// Copies bytes in order, and then the end of the stream.
///
/// `arrival` gets the time at which bytes were read. It returns when to write them, or `None` to
/// discard them.
pub(crate) async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    arrival: impl Fn(Instant) -> Option<Instant>,
) -> io::Result<()> {
    let (sender, mut delayed) = mpsc::channel(64);
    let read = async move {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let Some(due) = arrival(Instant::now()) else {
                continue;
            };
            if sender.send((due, buffer[..length].to_vec())).await.is_err() {
                break;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = delayed.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::join!(read, write).1
}
