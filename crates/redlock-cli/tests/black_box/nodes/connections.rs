//! Counts the connections that a client has open at a time.
//!
//! The server cannot tell that. On a busy machine, it may accept a new connection before it notices
//! that the client has closed the previous one.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) total: usize,
    pub(super) most_open: usize,
}

/// Runs `client` with the address of a relay to `server`, and counts its connections.
pub(super) fn count_connections(server: &str, client: impl FnOnce(SocketAddr) + Send) -> Counts {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();

    let mut counts = Counts::default();
    let mut open = Vec::new();
    thread::scope(|scope| {
        let client = scope.spawn(move || client(address));
        while !client.is_finished() {
            while let Ok((to_client, _)) = listener.accept() {
                let to_server = TcpStream::connect(server).unwrap();
                to_client.set_nonblocking(true).unwrap();
                to_server.set_nonblocking(true).unwrap();
                open.push((to_client, to_server));
                counts.total += 1;
            }

            // This comes after `accept`, so it finds all that were closed before the last began.
            open.retain(|(client, server)| forward(client, server) && forward(server, client));
            counts.most_open = counts.most_open.max(open.len());

            thread::sleep(Duration::from_millis(1));
        }
    });
    counts
}

/// Passes on all bytes that have come. Returns whether the connection is still open.
fn forward(mut from: &TcpStream, mut to: &TcpStream) -> bool {
    io::copy(&mut from, &mut to).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}
