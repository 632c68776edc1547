//! Finds out whether a port speaks TLS, on a connection of its own that carries no password.
//!
//! A thread with a socket of the standard library does that, so it works on each runtime, and
//! without a TLS library.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::thread;
use std::time::Duration;

use futures_channel::oneshot;

/// Whether the port replies to a `ClientHello` with a record of TLS.
pub(crate) async fn speaks_tls(address: (String, u16), limit: Duration) -> bool {
    // A record begins with its type, here an alert or a handshake, and with the major version 3.
    matches!(
        first_bytes(address, CLIENT_HELLO, limit).await,
        Some([21 | 22, 3])
    )
}

/// Whether the port replies to a `PING` without TLS, even if only with an error such as `NOAUTH`.
pub(crate) async fn speaks_resp(address: (String, u16), limit: Duration) -> bool {
    matches!(
        first_bytes(address, b"*1\r\n$4\r\nPING\r\n", limit).await,
        Some([b'+' | b'-', b'A'..=b'Z'])
    )
}

/// Sends `bytes`, and returns the beginning of the reply. Connecting and reading each end after
/// `limit`.
async fn first_bytes(
    address: (String, u16),
    bytes: &'static [u8],
    limit: Duration,
) -> Option<[u8; 2]> {
    let exchange = move || {
        let mut stream = address
            .to_socket_addrs()
            .ok()?
            .find_map(|it| TcpStream::connect_timeout(&it, limit).ok())?;
        stream.set_read_timeout(Some(limit)).ok()?;
        stream.write_all(bytes).ok()?;

        let mut reply = [0; 2];
        stream.read_exact(&mut reply).ok()?;
        Some(reply)
    };
    let (sender, reply) = oneshot::channel();
    thread::Builder::new()
        .spawn(move || sender.send(exchange()))
        .ok()?;
    reply.await.ok()?
}

/// A `ClientHello` of TLS 1.2 (RFC 5246, 7.4.1.2) whose only cipher suite is
/// `TLS_NULL_WITH_NULL_NULL`. No server accepts that, so it replies with an alert and signs
/// nothing.
const CLIENT_HELLO: &[u8] =
    b"\x16\x03\x01\x00\x2d\x01\x00\x00\x29\x03\x03redlock check: is this port TLS?\x00\x00\x02\x00\x00\x01\x00";
