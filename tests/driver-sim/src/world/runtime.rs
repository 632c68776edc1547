//! Gives a manager the simulated clock, random bytes and connections.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::TryFutureExt as _;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Cmd, ConnectionAddr, RedisResult, Value};
use redlock_driver::{
    AdapterConnection, Connect, ConnectStep, Connection, Error, Instant, IntoNode as _, LookUp,
    Manager, Node, NotRunning, PushSender, Route, Runtime, StreamConnection, dial_settings,
};

use super::handle::{World, pause};
use super::link::LinkKind;
use super::socket::Socket;
use crate::choices::duration;
use crate::scenario::{self, ConnectionKind};

/// Longer than any run.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);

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
    let runtime = Simulated {
        world: world.clone(),
        client,
    };
    let config = runtime.plan().config.clone();
    let manager = if world.scenario.nodes == 1 {
        world.count("Manager::single_on");
        Manager::single_on(runtime.clone(), runtime.node(0), config)
    } else {
        world.count("Manager::redlock_on");
        Manager::redlock_on(
            runtime.clone(),
            (0..world.scenario.nodes).map(|node| runtime.node(node)),
            config,
        )
    };
    let manager = manager.expect("the nodes of a scenario are valid");
    // With a listener, a lease gives up its lock for each event. So only some clients have one.
    if client % 2 == 1 {
        let world = world.clone();
        manager.set_listener(move |_, event| {
            if matches!(event, redlock_core::Event::Renewed { .. }) {
                world.count("Manager::set_listener");
            }
        });
    }
    manager
}

/// Makes the manager of a client whose node has this URL. Its hosts are `node0`, `node1` and so on, or those of a
/// cluster.
pub(crate) fn manager_at(world: &World, client: usize, url: &str) -> Manager<Simulated> {
    let runtime = Simulated {
        world: world.clone(),
        client,
    };
    Manager::single_on(runtime.clone(), url, runtime.plan().config.clone()).unwrap()
}

impl Runtime for Simulated {
    fn now(&self) -> Instant {
        Instant::from_epoch(
            self.world
                .scenario
                .slowness
                .on_clock(self.client, self.world.epoch.elapsed()),
        )
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        let slowness = &self.world.scenario.slowness;
        let delay = match slowness.timer_delay {
            0 => 0,
            longest => self.world.state().choices.within(0..=longest),
        };
        let span = deadline.saturating_since(self.now()).min(YEAR);
        tokio::time::sleep(slowness.really(self.client, span) + duration(delay))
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
        self.clone()
            .open(client.clone(), Route::new(Vec::new(), None))
    }

    fn connect_listening(
        &self,
        client: &Client,
        pushes: PushSender,
    ) -> impl Future<Output = RedisResult<Option<AdapterConnection>>> + Send + 'static {
        self.clone()
            .open(client.clone(), Route::new(Vec::new(), Some(pushes)))
            .map_ok(Some)
    }

    fn look_up_host(&self, _: &str) -> Option<LookUp> {
        let (world, span) = (self.world.clone(), self.world.scenario.slowness.look_up?);
        Some(Box::pin(async move { world.ask_resolver(span).await }))
    }

    fn connect_route(
        &self,
        client: &Client,
        route: Route,
    ) -> impl Future<Output = RedisResult<AdapterConnection>> + Send + 'static {
        self.clone().open(client.clone(), route)
    }
}

impl Simulated {
    fn plan(&self) -> &scenario::Client {
        &self.world.scenario.clients[self.client]
    }

    fn node(&self, node: usize) -> Node {
        if self.plan().connection == ConnectionKind::Own {
            let connection = OwnConnection {
                runtime: self.clone(),
                node,
                current: Arc::default(),
            };
            return Node::connection(format!("node{node}"), connection);
        }
        // `dial` reads the number from the name.
        let host = format!("node{node}");
        if self.world.scenario.slowness.handshake.is_none() {
            return format!("redis://{host}").into_node(self).unwrap();
        }
        install_crypto_provider();
        let address = ConnectionAddr::TcpTls {
            host,
            port: 6379,
            insecure: false,
            tls_params: None,
        };
        Client::open(address).unwrap().into_node(self).unwrap()
    }

    async fn open(self, client: Client, route: Route) -> RedisResult<AdapterConnection> {
        let (kind, config) = match (route.pushes.clone(), self.plan().connection) {
            (Some(pushes), _) => (LinkKind::Tracking, dial_settings().set_push_sender(pushes)),
            (None, ConnectionKind::Multiplexed) => (LinkKind::Multiplexed, dial_settings()),
            (None, _) => (LinkKind::Stream, dial_settings()),
        };
        let socket = self.dial(&client, kind, &route).await?;
        if kind == LinkKind::Stream {
            return Ok(StreamConnection::new(socket.clone(), socket).into());
        }
        self.multiplex(&client, socket, config).await
    }

    async fn dial(&self, client: &Client, kind: LinkKind, route: &Route) -> RedisResult<Socket> {
        let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) =
            client.get_connection_info().addr()
        else {
            panic!("not a node")
        };
        self.world.reach(&route.addresses).await?;
        let has_pods = self.world.state().pods.is_some();
        let server = if has_pods {
            self.world.reach_pod(self.client, host, *port).await
        } else {
            let mut state = self.world.state();
            let server = state.resolve(host, *port);
            state.follow_address(self.client, server)
        };
        self.world.state().on_contact(self.client, server);
        let is_dropped = {
            let state = self.world.state();
            let separated_until = state.separated_until(self.client, server);
            state.now < separated_until.max(state.servers[server].drops_connects_until)
        };
        if is_dropped {
            std::future::pending::<()>().await;
        }
        pause(2 * self.plan().distances[server]).await;
        let socket = Socket::open(&self.world, self.client, server, kind)?;
        route.reach(ConnectStep::Tls);
        self.world
            .shake_hands(self.client, server, socket.link())
            .await;
        route.reach(ConnectStep::Login);
        Ok(socket)
    }

    async fn multiplex(
        &self,
        client: &Client,
        socket: Socket,
        config: AsyncConnectionConfig,
    ) -> RedisResult<AdapterConnection> {
        let settings = client
            .get_connection_info()
            .redis_settings()
            .clone()
            .set_skip_set_lib_name();
        let (connection, task) =
            MultiplexedConnection::new_with_config(&settings, socket, config).await?;
        self.world
            .spawn(self.world.unless_blocked(self.client, task));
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
        let socket = Socket::open(
            &self.runtime.world,
            self.runtime.client,
            self.node,
            LinkKind::Own,
        )?;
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

/// Installs a provider for rustls. Handshakes are simulated and do not use it. But if another package
/// of the build turns on TLS, the driver refuses an address with TLS without one.
fn install_crypto_provider() {
    // Later calls fail, which does not matter.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}
