//! Connects managers to the model of a cluster, in paused time.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use redis::{Arg, Client, Cmd, ConnectionAddr, RedisResult, Value};
use redlock_driver::{Connect, Connection, Error, MAX_UNANSWERED, NotRunning, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use super::model::{Health, Model};
use crate::choices::duration;

#[derive(Clone)]
pub(super) struct Network {
    model: Arc<Mutex<Model>>,
    /// A second cluster, whose servers have the host `other`.
    other: Arc<Mutex<Model>>,
    /// The ports at which the host `name` leads to the second cluster, and not to the first.
    pub(super) moved: Arc<Mutex<Vec<u16>>>,
    epoch: Instant,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        let [model, other] = ["member", "other"].map(|host| Arc::new(Mutex::new(Model::new(seed, host))));
        Self { model, other, moved: Arc::default(), epoch: Instant::now() }
    }

    /// Returns the second cluster.
    pub(super) fn other(&self) -> Self {
        Self { model: Arc::clone(&self.other), ..self.clone() }
    }

    pub(super) fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock().unwrap()
    }

    /// Executes the commands of one connection in order.
    async fn serve(self, server: usize, run: u32, mut commands: mpsc::Receiver<Sent>) {
        let mut is_asking = false;
        while let Some((arrival, words, reply)) = commands.recv().await {
            sleep_until(arrival).await;
            while matches!(self.model().servers[server].health, Health::Frozen | Health::Gone) {
                sleep(duration(20)).await;
            }
            let mut model = self.model();
            if model.servers[server].run != run {
                return;
            }
            let _ = reply.send(model.execute(server, &words, is_asking));
            is_asking = words[0] == "ASKING";
        }
    }
}

impl Runtime for Network {
    fn now(&self) -> redlock_driver::Instant {
        redlock_driver::Instant::from_epoch(self.epoch.elapsed())
    }

    fn sleep_until(&self, deadline: redlock_driver::Instant) -> impl Future<Output = ()> + Send + 'static {
        sleep(deadline.saturating_since(self.now()))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        let (this, runtime) = (self.clone(), tokio::runtime::Handle::try_current().map_err(|_| NotRunning)?);
        runtime.spawn(async move {
            this.model().tasks += 1;
            task.await;
            this.model().tasks -= 1;
        });
        Ok(())
    }

    fn fill_with_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        self.model().choices.fill(bytes);
        Ok(())
    }
}

impl Connect for Network {
    type Connection = Link;

    fn connect(&self, client: &Client) -> impl Future<Output = RedisResult<Link>> + Send + 'static {
        let ConnectionAddr::Tcp(host, port) = client.get_connection_info().addr() else {
            panic!("not a member")
        };
        let is_other = host == "other" || (host == "name" && self.moved.lock().unwrap().contains(port));
        let (network, server) = (if is_other { self.other() } else { self.clone() }, usize::from(*port) - 1);
        async move {
            let distance = network.model().choices.span(1..=15);
            sleep(2 * distance).await;
            let state = network.model().servers[server];
            match state.health {
                Health::Killed => return Err(io::Error::from(ErrorKind::ConnectionRefused).into()),
                Health::Gone => std::future::pending().await,
                Health::Up | Health::Frozen => {}
            }
            let (commands, receiver) = mpsc::channel(MAX_UNANSWERED);
            tokio::spawn(network.clone().serve(server, state.run, receiver));
            Ok(Link { network, server, run: state.run, distance, commands })
        }
    }
}

/// A command, with the time of its arrival.
type Sent = (Instant, Vec<String>, oneshot::Sender<Value>);

#[derive(Clone)]
pub(super) struct Link {
    network: Network,
    server: usize,
    run: u32,
    distance: Duration,
    commands: mpsc::Sender<Sent>,
}

impl Connection for Link {
    fn call(&self, command: Cmd) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        let Self { network, server, run, distance, commands } = self.clone();
        let word = |word: Arg<&[u8]>| match word {
            Arg::Simple(word) => String::from_utf8_lossy(word).into_owned(),
            _ => panic!("not a word"),
        };
        let words = command.args_iter().map(word).collect();
        async move {
            let (sender, reply) = oneshot::channel();
            // After a reset, the reply is missing.
            let _ = commands.try_send((Instant::now() + distance, words, sender));
            let reply = reply.await.ok();
            sleep(distance).await;
            let reply = reply.filter(|_| network.model().servers[server].run == run);
            reply.ok_or_else(|| io::Error::from(ErrorKind::ConnectionReset).into())
        }
    }
}
