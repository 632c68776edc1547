//! The nodes of the demo: simulated servers in this process, or real servers.

use redlock_tokio::{IntoNode as _, Manager, MemoryServer, Tokio};

use crate::settings::{Failure, config, ms};

#[derive(Debug)]
pub(crate) enum Nodes {
    /// Simulated servers. The steps may stop them.
    Memory(Vec<MemoryServer>),
    /// URLs of the user's servers. The steps may only change the demo's own keys.
    Real(Vec<String>),
}

impl Nodes {
    pub(crate) fn memory() -> Self {
        let runtime = Tokio::default();
        Self::Memory(
            (0..5)
                .map(|_| with_delay(MemoryServer::new(runtime.clone())))
                .collect(),
        )
    }

    /// Creates a manager for leases on all nodes.
    pub(crate) fn manager(&self) -> Result<Manager, Failure> {
        Ok(match self {
            Self::Memory(servers) => Manager::redlock(servers, config()?)?,
            Self::Real(urls) => match urls.as_slice() {
                [url] => Manager::single(url, config()?)?,
                urls => Manager::redlock(urls, config()?)?,
            },
        })
    }

    pub(crate) const fn count(&self) -> usize {
        match self {
            Self::Memory(servers) => servers.len(),
            Self::Real(urls) => urls.len(),
        }
    }

    pub(crate) const fn quorum(&self) -> usize {
        self.count() / 2 + 1
    }

    pub(crate) fn introduce(&self) {
        println!(
            "What a lease does, step by step. Each step ends with a claim that it has checked.\n"
        );
        match self {
            Self::Memory(servers) => {
                let names: Vec<&str> = servers.iter().map(MemoryServer::name).collect();
                println!(
                    "Nodes: {}: simulated Redis servers in this process, 1 ms away.",
                    names.join(", ")
                );
                println!(
                    "(To run this on your own servers: cargo xtask demo --node redis://HOST:PORT ...)"
                );
            }
            Self::Real(urls) => {
                let names: Vec<String> = urls.iter().map(|url| name(url)).collect();
                println!(
                    "Nodes: {}. The demo changes only its own keys, and deletes them at the end.",
                    names.join(", ")
                );
            }
        }
        if self.count() == 1 {
            println!("A lease is held when the node has granted it.");
        } else {
            let (quorum, count) = (self.quorum(), self.count());
            println!("A lease is held when a majority has granted it: {quorum} of {count}.");
        }
    }

    /// Deletes keys on real servers. Simulated ones need no clean-up.
    pub(crate) async fn delete(&self, keys: &[String]) {
        let Self::Real(urls) = self else { return };
        let mut delete = redis::cmd("DEL");
        delete.arg(keys);
        for url in urls {
            if let Err(error) = execute(url, &delete).await {
                println!("{error}; delete the keys redlock-demo:* there yourself");
            }
        }
    }
}

/// Sets a key at one server, with a ttl of 1 minute.
pub(crate) async fn set(url: &str, key: &str, value: &str) -> Result<(), Failure> {
    let mut set = redis::cmd("SET");
    set.arg(key).arg(value).arg("PX").arg(60_000);
    execute(url, &set).await
}

async fn execute(url: &str, command: &redis::Cmd) -> Result<(), Failure> {
    let run = async {
        let mut connection = redis::Client::open(url)?
            .get_multiplexed_async_connection()
            .await?;
        command.exec_async(&mut connection).await
    };
    Ok(run
        .await
        .map_err(|error: redis::RedisError| format!("{}: {error}", name(url)))?)
}

/// Returns the address without credentials.
fn name(url: &str) -> String {
    url.into_node(&Tokio::default())
        .map_or_else(|error| error.to_string(), |node| node.name().to_string())
}

/// Delays requests and replies by 1 ms each, like a server on another machine.
fn with_delay(server: MemoryServer) -> MemoryServer {
    server.set_request_delay(ms(1));
    server.set_reply_delay(ms(1));
    server
}
