//! Elects one of several processes as the leader. The others find its address in the label of its lease.
//!
//! ```text
//! cargo run -p redlock-tokio --example leader -- redis://127.0.0.1:6379
//! cargo run -p redlock-tokio --example leader -- redis://A:6379 redis://B:6379 redis://C:6379
//! ```
//!
//! Start it three times. Each follower sends a request to each new leader. End the leader with Ctrl-C, and another process
//! leads at once. After `kill -9`, one leads when the ttl is over.

use std::error::Error as StdError;
use std::process::{self, ExitCode};
use std::time::Duration;
use std::{env, io};

use redlock_tokio::{Config, Error, Lease, Manager, Renewal};
use tokio::net::UdpSocket;
use tokio::signal::ctrl_c;
use tokio::time::timeout;

type Failure = Box<dyn StdError>;

const RESOURCE: &str = "example:leader";

async fn example() -> Result<(), Failure> {
    let config = Config::builder().ttl(Duration::from_secs(5)).auto_renew(Renewal::ThirdOfTtl).build()?;
    let manager = match &env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => return Err("usage: leader URL...".into()),
        [url] => Manager::single(url, config)?,
        urls => Manager::redlock(urls, config)?,
    };
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    let address = socket.local_addr()?.to_string();
    let result = tokio::select! {
        result = lead(&manager, &socket, &address) => result,
        () = follow(&manager, &address) => Ok(()),
        result = ctrl_c() => result.map_err(Into::into),
    };
    manager.close().await;
    result
}

/// Waits for the lease, and serves requests while it is held.
async fn lead(manager: &Manager, socket: &UdpSocket, address: &str) -> Result<(), Failure> {
    let lock = manager.lock(RESOURCE).label(address);
    loop {
        // Only the lease makes this process the leader. Its address in the label does not: the key may be from an
        // earlier lease.
        let lease = match lock.acquire_within(Duration::from_secs(3_600)).await {
            Err(Error::NotAcquired(_)) => continue,
            result => result?,
        };
        println!("leading at {address}");
        match lease.run(serve(socket, &lease)).await {
            Ok(result) => result?,
            Err(lost) => println!("{lost}"),
        }
    }
}

async fn serve(socket: &UdpSocket, lease: &Lease) -> io::Result<()> {
    loop {
        let (_, follower) = socket.recv_from(&mut [0; 64]).await?;
        // What a follower knows may be old, so the leader checks its lease for each request.
        if lease.check().is_ok() {
            socket.send_to(format!("hello from process {}", process::id()).as_bytes(), follower).await?;
        }
    }
}

/// Sends a request to each other process that becomes the leader.
async fn follow(manager: &Manager, own_address: &str) {
    let mut leaders = manager.watch_holder(RESOURCE);
    while let Some(state) = leaders.next().await {
        match state {
            Ok(Some(leader)) => {
                let Some(address) = leader.label().filter(|address| *address != own_address) else {
                    continue;
                };
                match request(address).await {
                    Ok(reply) => println!("following {leader}: {reply:?}"),
                    Err(error) => println!("{leader} does not reply: {error}"),
                }
            }
            Ok(None) => println!("there is no leader"),
            Err(error) => println!("{error}"),
        }
    }
}

async fn request(leader: &str) -> io::Result<String> {
    let (socket, mut reply) = (UdpSocket::bind("127.0.0.1:0").await?, [0; 64]);
    socket.connect(leader).await?;
    socket.send(b"hello").await?;
    let length = timeout(Duration::from_secs(1), socket.recv(&mut reply)).await??;
    Ok(String::from_utf8_lossy(&reply[..length]).into_owned())
}

#[tokio::main]
async fn main() -> ExitCode {
    match example().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
