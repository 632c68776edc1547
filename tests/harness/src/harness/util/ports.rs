//! Loopback ports for servers and relays.
//!
//! They lie below the range from which systems choose the local ports of outgoing connections (from 32768 on Linux,
//! from 49152 elsewhere). Otherwise a client could take the port of a server that is down for a moment. And a client
//! that connects to such a port could get the same local port, and so be connected to itself, which TCP allows.
//!
//! The same holds for the second port of a cluster member, which follows from the first.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;
use std::{mem, process};

use redis::io::tcp::socket2::{Domain, Socket, Type};

/// An address of this machine (`127.0.0.1:port`) that refuses connections.
///
/// No server or relay of any test process gets its port.
pub fn unused_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// A free port, whose cluster bus port is free too. No test process gets it again while this one runs, but another
/// program may take it first. Callers must then ask for another one.
pub(crate) fn free_port() -> u16 {
    loop {
        let port = candidate();
        if is_free(port) && is_free(port + CLUSTER_BUS) {
            return port;
        }
    }
}

fn is_free(port: u16) -> bool {
    // It does not listen: a child that another thread starts now would keep it open, and it would accept clients.
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    probe
        .set_reuse_address(true)
        .expect("an option of all sockets");
    probe
        .bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
        .is_ok()
}

/// Listens on a free port.
pub(crate) fn listener() -> (TcpListener, u16) {
    loop {
        let port = candidate();
        if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            return (listener, port);
        }
    }
}

/// The next port to try.
fn candidate() -> u16 {
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut reserved = RESERVED.lock().expect("ports are left");
    if reserved.is_empty() {
        *reserved = reserve();
    }
    reserved.next().expect("a block has ports")
}

/// Reserves a block of ports until this process ends, by a UDP socket on the first of them. Otherwise a server of
/// another test process could appear at an address that must refuse connections, such as that of a killed server.
fn reserve() -> Range<u16> {
    // Processes start at different blocks, so that the servers of one that has just ended have time to end too.
    let blocks = (0..BLOCKS)
        .cycle()
        .skip(process::id() as usize % usize::from(BLOCKS))
        .take(BLOCKS.into());
    let take = |port: &u16| {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, *port))
            .map(mem::forget)
            .is_ok()
    };
    let first = blocks
        .map(|block| FIRST + block * BLOCK)
        .find(take)
        .expect("a free block of ports");
    first..first + BLOCK
}

/// The first port of the range: above the well-known ports of databases and web servers.
const FIRST: u16 = 12_000;

/// What a cluster member adds to its port, or with `tls-cluster` to its TLS port, for the port of its bus.
pub(crate) const CLUSTER_BUS: u16 = 10_000;

/// The size of a block, and their number. They end where the ports of the buses begin.
const BLOCK: u16 = 25;
const BLOCKS: u16 = 400;

/// How many ports a server may find taken by other processes before its start fails.
pub(crate) const ATTEMPTS: usize = 20;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io::ErrorKind;
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn ports_are_not_given_twice_and_lie_below_the_outgoing_ones() {
        let ports: BTreeSet<u16> = (0..100).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 100);
        assert!(
            ports
                .iter()
                .all(|port| (FIRST..FIRST + CLUSTER_BUS).contains(port)),
            "{ports:?}"
        );
        const {
            assert!(
                BLOCK * BLOCKS <= CLUSTER_BUS && FIRST + BLOCK * BLOCKS + CLUSTER_BUS <= 32_768
            );
        };
    }

    #[test]
    fn unused_address_refuses_connections() {
        let error = TcpStream::connect(unused_address()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }
}
