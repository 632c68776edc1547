//! Delays the bytes to and from a server, for thousands of connections.
//!
//! The relay of the tests has threads for each connection. This one has a single thread, in a child process, so that
//! its sockets do not count towards the clients' limit of open files.

use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use redlock_tests::harness::Server;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpSocket, TcpStream};

use crate::failure::Failure;
use crate::measure::delay;
use crate::measure::runtime::in_one_thread;
use crate::measure::servers::urls;

/// Zones with one node each. A client reaches the nodes of other zones through relays.
pub(super) struct Zones {
    near: Vec<String>,
    far: Vec<String>,
    relays: Vec<Child>,
}

impl Zones {
    /// Starts relays that delay bytes by `millis` each way, and by up to 1 ms more. With 0, all nodes are near.
    pub(super) fn start(servers: &[Server], millis: u64) -> Result<Self, Failure> {
        let mut zones = Self {
            near: urls(servers),
            far: urls(servers),
            relays: Vec::new(),
        };
        for (index, server) in servers.iter().enumerate().filter(|_| millis > 0) {
            // In real zones all clients have the same names for the nodes. With a host for each node, they sort alike.
            let host = format!("127.0.0.{}", 2 + index);
            let bind = format!("127.0.0.1 {host}");
            redis::cmd("CONFIG")
                .arg(&["SET", "bind", &bind])
                .exec(&mut server.connection())?;
            let address = format!("{host}:{}", server.port());
            zones.near[index] = format!("redis://{address}/");
            let mut relay = Command::new(std::env::current_exe()?)
                .args([ROLE, &address, &millis.to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?;
            let output = BufReader::new(relay.stdout.take().ok_or("a relay without a pipe")?);
            zones.relays.push(relay);
            zones.far[index] = output.lines().next().ok_or("a relay has not started")??;
        }
        Ok(zones)
    }

    /// Returns the addresses of the nodes for a client. Clients are spread over three zones at least.
    pub(super) fn urls(&self, client: usize) -> Vec<String> {
        let (mut urls, zone) = (self.far.clone(), client % self.far.len().max(3));
        if let Some(url) = urls.get_mut(zone) {
            url.clone_from(&self.near[zone]);
        }
        urls
    }
}

impl Drop for Zones {
    fn drop(&mut self) {
        for relay in &mut self.relays {
            // Closes its input first, which ends it.
            let _ = relay.wait();
        }
    }
}

/// Runs the child: prints its URL, and relays until its parent closes the pipe.
pub(crate) fn main(arguments: &[String]) -> Result<(), Failure> {
    let [target, millis] = arguments else {
        return Err("a relay needs an address and a delay".into());
    };
    let (target, delay) = (
        target.parse::<SocketAddr>()?,
        Duration::from_millis(millis.parse()?),
    );
    in_one_thread(async {
        let socket = TcpSocket::new_v4()?;
        socket.bind((target.ip(), 0).into())?;
        let listener = socket.listen(4096)?;
        println!("redis://{}/", listener.local_addr()?);
        let mut input = tokio::io::stdin();
        loop {
            tokio::select! {
                client = listener.accept() => drop(tokio::spawn(serve(client?.0, target, delay))),
                _ = input.read_u8() => return Ok(()),
            }
        }
    })
}

async fn serve(mut client: TcpStream, target: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((requests, to_client), (replies, to_server)) = (client.split(), server.split());
    let arrival = |sent| Some(sent + delay);
    let (sent, received) = tokio::join!(
        delay::copy(requests, to_server, arrival),
        delay::copy(replies, to_client, arrival)
    );
    sent.and(received)
}

/// The first argument of a child process.
pub(crate) const ROLE: &str = "relay";
