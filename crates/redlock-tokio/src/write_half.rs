//! Writes to a socket whose runtime may have stopped.
//!
//! A thread can drop its lease after `main` has returned. tokio refuses all I/O by then, although
//! the socket is open.

use std::io::{self, Write as _};
#[cfg(unix)]
use std::os::fd::AsFd as AsSocket;
#[cfg(windows)]
use std::os::windows::io::AsSocket;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::AsyncWrite;
use tokio::net::{TcpStream, tcp};
#[cfg(unix)]
use tokio::net::{UnixStream, unix};
use tokio::runtime::is_rt_shutdown_err;

pub(crate) fn split_tcp(stream: TcpStream) -> (tcp::OwnedReadHalf, impl AsyncWrite) {
    let (source, half) = stream.into_split();
    let socket = <_ as AsRef<TcpStream>>::as_ref;
    (source, WriteHalf { half, socket })
}

#[cfg(unix)]
pub(crate) fn split_unix(stream: UnixStream) -> (unix::OwnedReadHalf, impl AsyncWrite) {
    let (source, half) = stream.into_split();
    let socket = <_ as AsRef<UnixStream>>::as_ref;
    (source, WriteHalf { half, socket })
}

struct WriteHalf<H, S> {
    half: H,
    socket: fn(&H) -> &S,
}

impl<H: AsyncWrite + Unpin, S: AsSocket> AsyncWrite for WriteHalf<H, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match Pin::new(&mut self.half).poll_write(cx, bytes) {
            Poll::Ready(Err(error)) if is_rt_shutdown_err(&error) => {
                let socket = (self.socket)(&self.half);
                Poll::Ready(write_directly(socket, bytes))
            }
            polled => polled,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_shutdown(cx)
    }
}

/// Writes as much as the socket takes without blocking.
#[cold]
fn write_directly(socket: &impl AsSocket, bytes: &[u8]) -> io::Result<usize> {
    #[cfg(unix)]
    let socket = socket.as_fd();
    #[cfg(windows)]
    let socket = socket.as_socket();

    // This calls `send`, which takes Unix sockets too.
    std::net::TcpStream::from(socket.try_clone_to_owned()?).write(bytes)
}
