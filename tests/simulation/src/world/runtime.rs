//! Gives a manager the simulated clock, random bytes and connections.

use std::sync::{Arc, Mutex};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Cmd, ConnectionAddr, RedisResult, Value};
use redlock_driver::{
    AdapterConnection, Connect, Connection, Error, Instant, IntoNode as _, Manager, Node, NotRunning,
    PushSender, Runtime, StreamConnection, dial_settings,
};

use super::handle::{World, pause};
use super::link::LinkKind;
use super::socket::Socket;
use crate::scenario::{self, ConnectionKind};

/// The runtime of one client.
#[derive(Clone)]
pub(crate) struct Simulated {
    world: World,
    client: usize,
}

/// Makes the manager of a client.
pub(crate) fn manager(world: &World, client: usize) -> Manager<Simulated> {
    if world.scenario.is_cluster {
        return manager_at(world, client, "redis+cluster://member:1,member:3");
    }
    if let Some(access) = world.scenario.sentinels {
        return manager_at(world, client, &access.url());
    }
    let runtime = Simulated { world: world.clone(), client };
    let config = runtime.plan().config.clone();
    let manager = if world.scenario.nodes == 1 {
        world.count("Manager::single_on");
        Manager::single_on(runtime.clone(), runtime.node(0), config)
    } else {
        world.count("Manager::redlock_on");
        Manager::redlock_on(runtime.clone(), (0..world.scenario.nodes).map(|node| runtime.node(node)), config)
    };
    manager.expect("the nodes of a scenario are valid")
}

/// Makes the manager of a client whose node has this URL. Its hosts are `node0`, `node1` and so on, or those of a
/// cluster.
pub(crate) fn manager_at(world: &World, client: usize, url: &str) -> Manager<Simulated> {
    let runtime = Simulated { world: world.clone(), client };
    Manager::single_on(runtime.clone(), url, runtime.plan().config.clone()).unwrap()
}

impl Runtime for Simulated {
    fn now(&self) -> Instant {
        Instant::from_epoch(self.world.epoch.elapsed())
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        tokio::time::sleep(deadline.saturating_since(self.now()))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        tokio::runtime::Handle::try_current().map_err(|_| NotRunning)?;
        let world = self.world.clone();
        world.state().tasks += 1;
        let task = world.unless_blocked(self.client, task);
        self.world.spawn(async move {
            task.await;
            world.state().tasks -= 1;
        });
        Ok(())
    }

    fn here(&self) -> Option<impl Eq + Send + Sync + 'static> {
        self.plan().shares_timer.then_some(())
    }

    fn fill_with_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        self.world.state().choices.fill(bytes);
        Ok(())
    }

    fn host_and_pid(&self) -> (Arc<str>, u32) {
        ("host".into(), 7)
    }

    fn wall_clock_micros(&self) -> u64 {
        (1_800_000_000_000 + self.world.now() + self.plan().clock_ahead) * 1_000
    }
}

impl Connect for Simulated {
    type Connection = AdapterConnection;

    fn connect(
        &self,
        client: &Client,
    ) -> impl Future<Output = RedisResult<AdapterConnection>> + Send + 'static {
        let (this, client) = (self.clone(), client.clone());
        async move {
            if this.plan().connection == ConnectionKind::Multiplexed {
                let socket = this.dial(&client, LinkKind::Multiplexed).await?;
                return this.multiplex(&client, socket, dial_settings()).await;
            }
            let socket = this.dial(&client, LinkKind::Stream).await?;
            Ok(StreamConnection::new(socket.clone(), socket).into())
        }
    }

    fn connect_listening(
        &self,
        client: &Client,
        pushes: PushSender,
    ) -> impl Future<Output = RedisResult<Option<AdapterConnection>>> + Send + 'static {
        let (this, client) = (self.clone(), client.clone());
        async move {
            let socket = this.dial(&client, LinkKind::Tracking).await?;
            this.multiplex(&client, socket, dial_settings().set_push_sender(pushes)).await.map(Some)
        }
    }
}

impl Simulated {
    fn plan(&self) -> &scenario::Client {
        &self.world.scenario.clients[self.client]
    }

    fn node(&self, node: usize) -> Node {
        if self.plan().connection == ConnectionKind::Own {
            let connection = OwnConnection { runtime: self.clone(), node, current: Arc::default() };
            return Node::connection(format!("node{node}"), connection);
        }
        // The name is never resolved: `dial` reads the number from it.
        format!("redis://node{node}").into_node(self).unwrap()
    }

    async fn dial(&self, client: &Client, kind: LinkKind) -> RedisResult<Socket> {
        let ConnectionAddr::Tcp(host, port) = client.get_connection_info().addr() else {
            panic!("not a node")
        };
        let server = self.world.state().resolve(host, *port);
        self.world.state().on_contact(self.client, server);
        if self.world.now() < self.world.state().servers[server].drops_connects_until {
            std::future::pending::<()>().await;
        }
        pause(2 * self.plan().distances[server]).await;
        Ok(Socket::open(&self.world, self.client, server, kind)?)
    }

    async fn multiplex(
        &self,
        client: &Client,
        socket: Socket,
        config: AsyncConnectionConfig,
    ) -> RedisResult<AdapterConnection> {
        let settings = client.get_connection_info().redis_settings().clone().set_skip_set_lib_name();
        let (connection, task) = MultiplexedConnection::new_with_config(&settings, socket, config).await?;
        self.world.spawn(self.world.unless_blocked(self.client, task));
        Ok(connection.into())
    }
}

/// A connection that a user brings. It connects again after a break, repeats no command, and has no timeout.
#[derive(Clone)]
struct OwnConnection {
    runtime: Simulated,
    node: usize,
    current: Arc<Mutex<Option<(Socket, StreamConnection)>>>,
}

impl OwnConnection {
    fn connected(&self) -> RedisResult<StreamConnection> {
        let mut current = self.current.lock().unwrap();
        if let Some((_, connection)) = current.as_ref().filter(|(socket, _)| !socket.is_reset()) {
            return Ok(connection.clone());
        }
        let socket = Socket::open(&self.runtime.world, self.runtime.client, self.node, LinkKind::Own)?;
        let connection = StreamConnection::new(socket.clone(), socket.clone());
        *current = Some((socket, connection.clone()));
        Ok(connection)
    }
}

impl Connection for OwnConnection {
    fn call(&self, command: Cmd) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        let this = self.clone();
        async move { this.connected()?.call(command).await }
    }
}
