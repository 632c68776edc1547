//! Finds out whether a node is *split*: its clients can get different primaries, each of which
//! grants the same lease. Only `verify` asks for that.

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use futures_util::future::join_all;
use redis::{Value, cmd};

use super::connect::{Attempt, Purpose, Server, query_each_address, query_run_id};
use super::endpoint::Endpoint;
use super::sentinel::{Agreement, Sentinels, Survey};
use super::socket::{Connect, Connection};
use crate::runtime::timeout::{sleep, timeout_at};

/// The way in which a node is split, with a text for each server or sentinel.
pub(crate) enum Split {
    Servers(Vec<String>),
    Sentinels(Vec<String>),
}

/// A search for a split, on connections of its own.
pub(crate) struct SplitSearch {
    key: String,
    timeout: Duration,
}

impl SplitSearch {
    /// Prepares a search whose keys begin with `key`, which no other client may use. It leaves out
    /// each server that fails, or takes longer than `timeout`.
    pub(crate) fn new(key: String, timeout: Duration) -> Self {
        Self {
            key,
            // If a key expired meanwhile, one server would accept it twice.
            timeout: timeout.min(KEY_TTL / 2),
        }
    }

    /// Runs the search. If the future is dropped, a key may stay until it expires.
    pub(crate) async fn run(self, runtime: impl Connect, endpoint: Endpoint) -> Option<Split> {
        match &endpoint {
            Endpoint::Server(host) => self.among_servers(&runtime, host).await,
            Endpoint::Sentinel(sentinels) => self.among_sentinels(&runtime, sentinels).await,
            // Each member sends its clients to the one primary of a key.
            Endpoint::Cluster(..) => None,
        }
    }

    /// Asks the sentinels until they agree, or have had the time for that.
    async fn among_sentinels(
        &self,
        runtime: &impl Connect,
        sentinels: &Sentinels,
    ) -> Option<Split> {
        let settled_at = runtime.now().saturating_add(Survey::SETTLING_TIME);
        loop {
            let is_last = runtime.now() > settled_at;
            let survey = sentinels.survey(runtime, self.timeout).await;

            match survey.agreement() {
                Agreement::Split => return Some(Split::Sentinels(survey.describe())),
                Agreement::Unsettled if !is_last => self.pause(runtime).await,
                Agreement::Unsettled | Agreement::Agreed => return None,
            }
        }
    }

    /// Tests whether the servers behind a host share their keys. Run ids would not show that: the
    /// front ends of one proxy may each have their own, and some servers have none.
    async fn among_servers(&self, runtime: &impl Connect, host: &Server) -> Option<Split> {
        self.set_at_several(runtime, host, 1).await?;

        // A restart or a failover between two commands has the same result, but only once.
        self.pause(runtime).await;
        let servers = self.set_at_several(runtime, host, 2).await?;
        Some(Split::Servers(servers))
    }

    /// Sends the same `SET NX` on several connections, and deletes its key again. If more than one
    /// has set the key, returns their servers.
    async fn set_at_several(
        &self,
        runtime: &impl Connect,
        host: &Server,
        round: u8,
    ) -> Option<Vec<String>> {
        let key = &format!("{}:{round}", self.key);

        let deadline = runtime.now().saturating_add(self.timeout);
        let set = |host, attempt| set_key(runtime, host, attempt, key);
        let with_key = query_each_address(runtime, slice::from_ref(host), deadline, set).await;

        // If a delete fails, the key expires.
        let deadline = runtime.now().saturating_add(self.timeout);
        let mut deletes = Vec::new();
        for (_, connection) in &with_key {
            deletes.push(connection.call(cmd("DEL").arg(key).to_owned()));
        }
        timeout_at(runtime, deadline, join_all(deletes)).await;

        if with_key.len() < 2 {
            return None;
        }

        // Behind a balancer, all servers have one address.
        let mut servers = BTreeSet::new();
        for (address, connection) in &with_key {
            let reply = timeout_at(runtime, deadline, query_run_id(connection)).await;
            let text = match reply.flatten() {
                Some(run_id) => format!("{address} with the run_id {run_id}"),
                None => address.to_string(),
            };
            servers.insert(text);
        }
        Some(servers.into_iter().collect())
    }

    async fn pause(&self, runtime: &impl Connect) {
        sleep(runtime, self.timeout.min(MAX_PAUSE)).await;
    }
}

/// Sends `SET NX` on a new connection, and returns that connection if it has set the key.
async fn set_key<R: Connect>(
    runtime: &R,
    host: &Server,
    attempt: Attempt,
    key: &str,
) -> Option<R::Connection> {
    let connected = host.connect(runtime, &attempt, Purpose::Requests).await;
    let connection = connected.ok()?;

    let mut set = cmd("SET");
    set.arg(key)
        .arg(0)
        .arg("NX")
        .arg("EX")
        .arg(KEY_TTL.as_secs());
    match connection.call(set).await {
        Ok(Value::Okay) => Some(connection),
        _ => None,
    }
}

const KEY_TTL: Duration = Duration::from_secs(10);

/// The longest time between two rounds of a search.
const MAX_PAUSE: Duration = Duration::from_secs(1);
