//! Opens connections to the primaries for commands that do not belong to a lease. There are no
//! timeouts.

use std::io;
use std::sync::Arc;

use redis::{Cmd, RedisResult, Value, cmd};
use redlock_core::Cause;

use super::router::ClusterConnection;
use super::shards::ShardAddress;
use crate::redis::rules::MAX_REDIRECTS;
use crate::redis::slot_rules::Redirect;
use crate::redis::socket::{AnyConnection, Connect, Connection};

impl<R: Connect> ClusterConnection<R> {
    /// Gets a new map of slots.
    pub(super) async fn refresh(&self) -> Result<(), Cause> {
        self.template.dial().await.map(drop)
    }

    /// Connects to the primary that has `key`.
    pub(crate) async fn connect_for(
        self: Arc<Self>,
        key: Arc<str>,
    ) -> Result<AnyConnection, Cause> {
        if self.owner(&key).is_none() {
            self.refresh().await?;
        }
        let primary = self.owner(&key);
        self.connect(primary).await
    }

    /// Asks the cluster for its primaries.
    pub(crate) async fn primaries(&self) -> Result<Vec<Arc<str>>, Cause> {
        self.refresh().await?;
        Ok(self.members.map().primaries().cloned().collect())
    }

    /// Opens a connection to a primary, on which commands follow redirects.
    pub(crate) async fn connect(
        self: Arc<Self>,
        primary: ShardAddress,
    ) -> Result<AnyConnection, Cause> {
        let connection = self.new_node(primary.clone()).dial().await?;
        Ok(AnyConnection::new(Redirecting {
            cluster: self,
            address: primary.unwrap_or_default(),
            connection,
        }))
    }
}

/// A connection to one primary. A command that is redirected gets a connection of its own.
#[derive(Clone)]
struct Redirecting<R: Connect> {
    cluster: Arc<ClusterConnection<R>>,
    address: Arc<str>,
    connection: R::Connection,
}

impl<R: Connect> Connection for Redirecting<R> {
    fn call(&self, command: Cmd) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        self.clone().call_with_redirects(command)
    }
}

impl<R: Connect> Redirecting<R> {
    /// Sends a command, and follows a limited number of `MOVED` and `ASK` replies.
    async fn call_with_redirects(mut self, command: Cmd) -> RedisResult<Value> {
        let mut reply = self.call_once(command.clone()).await;

        for _ in 0..MAX_REDIRECTS {
            let Some(redirect) = redirect_in(&reply) else {
                break;
            };

            self.address = redirect.target(&self.address);
            let target = Some(Arc::clone(&self.address));
            let dialled = self.cluster.new_node(target).dial().await;
            self.connection = dialled.map_err(|cause| io::Error::other(cause.to_string()))?;

            if redirect.is_ask {
                self.call_once(cmd("ASKING")).await?;
            }
            reply = self.call_once(command.clone()).await;
        }
        reply
    }

    async fn call_once(&self, command: Cmd) -> RedisResult<Value> {
        self.connection.call(command).await?.extract_error()
    }
}

fn redirect_in(reply: &RedisResult<Value>) -> Option<Redirect> {
    let error = reply.as_ref().err()?;
    Redirect::parse(error.code()?, error.detail()?)
}
