//! The keys of an etcd cluster.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use redlock_etcd::{EtcdNode, HeldKey, KeyReader};
use redlock_tokio::{Cause, IntoNode as _, Tokio};

use super::key::{Expiry, Key, Value};
use crate::exit::Failure;

#[derive(Clone)]
pub(crate) struct EtcdStore {
    pub(super) name: Arc<str>,
    /// How long to wait for each reply.
    pub(super) timeout: Duration,
    reader: Arc<KeyReader>,
}

impl EtcdStore {
    pub(super) fn new(node: &EtcdNode, timeout: Duration) -> Result<Self, Failure> {
        let runtime = Tokio::default();
        let name = Arc::clone(node.clone().into_node(&runtime)?.name());
        Ok(Self {
            name,
            timeout,
            reader: Arc::new(node.clone().reader(&runtime)?),
        })
    }

    /// Reads the key of each resource, all at the same time.
    pub(super) async fn read(&self, resources: &[&str]) -> Result<Vec<Option<Key>>, Cause> {
        let reads = resources
            .iter()
            .map(|resource| self.reader.read(resource, self.timeout));
        let keys = try_join_all(reads).await?;

        let convert = |key: HeldKey| Key {
            value: Value::Bytes(key.value),
            expiry: key.expires_in.map_or(Expiry::Never, Expiry::In),
        };
        Ok(keys.into_iter().map(|key| key.map(convert)).collect())
    }

    pub(super) async fn delete(&self, resource: &str, value: &[u8]) -> Result<bool, Cause> {
        self.reader
            .delete(resource, value, self.timeout)
            .await
            .map_err(|fault| fault.cause().clone())
    }

    /// Finds the leases whose names begin with `prefix`, and passes them to `found` in batches,
    /// until that returns false.
    pub(super) async fn scan(
        &self,
        prefix: &str,
        mut found: impl AsyncFnMut(Vec<(String, Key)>) -> bool,
    ) -> Result<(), Cause> {
        let limit = self.timeout;
        let mut from = None;
        loop {
            let page = self.reader.list(prefix, from.as_deref(), limit).await?;
            let names: Vec<_> = page
                .keys
                .iter()
                .filter_map(|name| str::from_utf8(name).ok())
                .collect();

            for names in names.chunks(READS_AT_ONCE) {
                let keys = self.read(names).await?;
                let mut leases = Vec::new();
                for (&name, key) in names.iter().zip(keys) {
                    if let Some(key) = key.filter(Key::is_lease) {
                        leases.push((name.to_owned(), key));
                    }
                }

                let wants_more = found(leases).await;
                if !wants_more {
                    return Ok(());
                }
            }

            from = page.next;
            if from.is_none() {
                return Ok(());
            }
        }
    }
}

/// Few, because etcd sends whole values, and one of another application can have 1.5 MiB.
const READS_AT_ONCE: usize = 16;
