//! Opens connections to the primaries for commands that do not belong to a lease. There are no timeouts.

use std::io;
use std::sync::Arc;

use redis::{Cmd, RedisResult, Value, cmd};
use redlock_core::Cause;

use super::Redirect;
use super::router::{ClusterConnection, ShardAddress};
use crate::redis::rules::MAX_REDIRECTS;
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
        let Self {
            cluster,
            mut address,
            mut connection,
        } = self.clone();
        async move {
            let mut reply = connection
                .call(command.clone())
                .await
                .and_then(Value::extract_error);
            for _ in 0..MAX_REDIRECTS {
                let redirect = reply
                    .as_ref()
                    .err()
                    .and_then(|error| Redirect::parse(error.code()?, error.detail()?));
                let Some((target, is_ask)) = redirect.map(|it| (it.target(&address), it.is_ask))
                else {
                    break;
                };
                let dialled = cluster.new_node(Some(Arc::clone(&target))).dial().await;
                (address, connection) = (
                    target,
                    dialled.map_err(|cause| io::Error::other(cause.to_string()))?,
                );
                if is_ask {
                    connection.call(cmd("ASKING")).await?.extract_error()?;
                }
                reply = connection
                    .call(command.clone())
                    .await
                    .and_then(Value::extract_error);
            }
            reply
        }
    }
}
