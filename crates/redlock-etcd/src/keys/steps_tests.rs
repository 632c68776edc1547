//! Tests of the steps of a lease on a real etcd, with requests that are delayed.

use redlock_driver::Token;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT};
use redlock_tokio::Tokio;
use tonic::transport::Endpoint;

use super::*;
use crate::keys::extensions::Extensions;
use crate::tls::Tls;

const OURS: &[u8] = b"ours";

fn keys(servers: &EtcdCluster) -> Keys {
    let endpoints = servers
        .urls()
        .into_iter()
        .map(|url| Endpoint::from_shared(url).unwrap())
        .collect();
    Keys::new(Arc::new(Cluster::new(
        Tokio::default(),
        endpoints,
        Tls::default(),
        None,
    )))
}

fn ttl() -> Ttl {
    Ttl::from_millis(30_000).unwrap()
}

fn extension() -> Extension {
    Extensions::default().begin(&"key".into(), Token::from_bytes([0; Token::LEN]), ttl())
}

impl Keys {
    fn end(&self) -> Deadline {
        self.cluster
            .runtime()
            .now()
            .saturating_add(HANG_LIMIT)
            .into()
    }

    async fn ours(&self, key: &str) -> Option<KeyValue> {
        self.read(key.as_bytes(), self.end())
            .await
            .unwrap()
            .filter(|found| found.value == OURS)
    }
}

/// An extension is delayed after its lease was granted, and arrives after a later one.
#[tokio::test]
async fn late_extension_does_not_give_the_key_back_to_an_older_lease() {
    let servers = EtcdCluster::start(1);
    let keys = keys(&servers);
    for (key, by_revision) in [("revision", true), ("value", false)] {
        keys.acquire(
            &[key.into()],
            OURS,
            ttl(),
            None,
            &mut Tries::default(),
            keys.end(),
        )
        .await
        .unwrap();
        let first = keys.ours(key).await.unwrap();
        let older = keys.grant(ttl(), keys.end()).await.unwrap();
        assert!(
            keys.extend(
                &[key.into()],
                OURS,
                &extension(),
                &mut Tries::default(),
                keys.end()
            )
            .await
            .unwrap()
        );
        let extended = keys.ours(key).await.unwrap();

        let condition = if by_revision {
            Condition::ChangedAt(first.mod_revision)
        } else {
            Condition::Value(OURS)
        };
        let late = transaction::put([(key.as_bytes(), condition)], OURS, older);
        let reply = keys
            .change(&late, &mut Tries::default(), keys.end())
            .await
            .unwrap();
        assert_eq!(reply.succeeded, !by_revision);
        let lease = keys.ours(key).await.unwrap().lease;
        assert_eq!(lease, if by_revision { extended.lease } else { older });
    }
}

#[tokio::test]
async fn late_acquire_finds_no_lease() {
    let servers = EtcdCluster::start(1);
    let keys = keys(&servers);
    let lease = keys.grant(ttl(), keys.end()).await.unwrap();
    keys.cluster
        .change(
            &LeaseRevokeRequest { id: lease },
            &mut Tries::default(),
            keys.end(),
        )
        .await
        .unwrap();
    let late = transaction::put([(&b"key"[..], Condition::Free)], OURS, lease);
    let mut tries = Tries::default();
    let end = keys.end();
    assert!(keys.change(&late, &mut tries, end).await.is_err());
    assert!(!tries.may_be_executed());
    assert_eq!(keys.ours("key").await, None);
}

/// Each request is sent to another member too, because the first one is frozen.
#[tokio::test]
async fn requests_may_be_executed_twice() {
    let servers = EtcdCluster::start(3);
    let keys = keys(&servers);
    let frozen = (servers.wait_for_leader() + 1) % 3;
    keys.cluster.prefer(frozen);
    servers.freeze(frozen);
    let key = "key";
    let created = keys
        .acquire(
            &[key.into()],
            OURS,
            ttl(),
            None,
            &mut Tries::default(),
            keys.end(),
        )
        .await
        .unwrap();
    keys.cluster.prefer(frozen);
    assert!(
        keys.extend(
            &[key.into()],
            OURS,
            &extension(),
            &mut Tries::default(),
            keys.end()
        )
        .await
        .unwrap()
    );
    servers.thaw(frozen);
    servers.wait_until_ready();
    let found = keys.ours(key).await.unwrap();
    assert_eq!(Acquired::At(found.create_revision), created);
    let released = keys
        .delete(&[key.into()], OURS, &mut Tries::default(), keys.end())
        .await;
    assert_eq!(released.unwrap(), Released::All);
    assert_eq!(keys.ours(key).await, None);
}
