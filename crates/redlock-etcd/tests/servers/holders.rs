//! Labels, and programs that show or end leases.

use std::time::Duration;

use prost::Message;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT};
use redlock_tokio::{Config, Manager, Tokio};

use crate::relay::GrpcRelay;
use crate::{HOUR, eventually, manager, node, patient, require_password};

#[tokio::test]
async fn label_is_reported_until_the_key_is_deleted() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient());
    let (lock, mut watch) = (
        manager.lock("lock:r").label("job 1"),
        manager.watch_holder("lock:r"),
    );
    lock.acquire().await.unwrap().release().await.unwrap();
    assert_eq!(watch.next().await, Some(Ok(None)));
    let lock = lock.hold_at_least(HOUR);
    let (holder, lease) = tokio::join!(watch.next(), lock.acquire());
    let (holder, lease) = (holder.unwrap().unwrap().unwrap(), lease.unwrap());
    assert_eq!(
        (holder.label(), holder.is_released()),
        (Some("job 1"), false)
    );
    lease.extend(HOUR).await.unwrap();
    assert_eq!(manager.holder("lock:r").await, Ok(Some(holder)));
    lease.release().await.unwrap();
    assert!(watch.next().await.unwrap().unwrap().unwrap().is_released());

    let _other = manager.lock("other").acquire().await.unwrap();
    servers.ctl(&["put", "lock:data", "does not expire"]);
    let reader = node(&servers).reader(&Tokio::default()).unwrap();
    let list = async |prefix, from| reader.list(prefix, from, HANG_LIMIT).await.unwrap().keys;
    assert_eq!(list("lock:", None).await, [b"lock:r"]);
    assert_eq!(list("", None).await.len(), 2);
    assert_eq!(list("", Some(b"lock:r\0")).await, [b"other"]);
    let value = reader
        .read("lock:r", HANG_LIMIT)
        .await
        .unwrap()
        .unwrap()
        .value;
    assert_ne!(
        reader.delete("lock:r", &value[..40], HANG_LIMIT).await,
        Ok(true)
    );
    assert_ne!(reader.delete("lock:r", &value, HANG_LIMIT).await, Ok(false));
    assert_eq!(watch.next().await, Some(Ok(None)));
}

/// etcd 3.7 replies to a range of keys only from its index, which has no leases.
#[tokio::test]
async fn locks_are_listed_also_if_a_range_of_keys_has_no_leases() {
    #[derive(Message)]
    struct Range {
        #[prost(bytes, tag = "1")]
        header: Vec<u8>,
        #[prost(message, repeated, tag = "2")]
        keys: Vec<Key>,
    }
    #[derive(Message)]
    struct Key {
        #[prost(bytes, tag = "1")]
        name: Vec<u8>,
    }

    let servers = EtcdCluster::start(1);
    for data in ["locks/0", "locks/10a", "locks/10b", "locks/data"] {
        servers.ctl(&["put", data, "does not expire"]);
    }
    let names: Vec<_> = (10..90).map(|number| format!("locks/{number}")).collect();
    let _lease = manager(&servers, patient().ttl(HOUR))
        .lock_all(&names)
        .acquire()
        .await
        .unwrap();
    require_password(&servers);
    let relay = GrpcRelay::start(&servers).await;
    let reader = relay.node().reader(&Tokio::default()).unwrap();
    for (prefix, expected) in [
        ("locks/", &names[..]),
        ("locks/d", &[]),
        ("locks/none", &[]),
    ] {
        relay.edit_reply("Range", |reply| {
            Range::decode(reply).unwrap().encode_to_vec()
        });
        let keys = reader.list(prefix, None, HANG_LIMIT).await.unwrap().keys;
        assert_eq!(
            keys.iter()
                .map(|key| str::from_utf8(key).unwrap())
                .collect::<Vec<_>>(),
            expected
        );
        assert_eq!(relay.clear(), 0);
    }
}

#[tokio::test]
async fn key_is_found_although_it_is_extended_while_it_is_read() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let lease = manager(&servers, patient())
        .lock("r")
        .acquire()
        .await
        .unwrap();
    let (reader, held) = (
        relay.node().reader(&Tokio::default()).unwrap(),
        relay.hold_request("LeaseTimeToLive"),
    );
    let (key, ()) = tokio::join!(reader.read("r", HANG_LIMIT), async {
        let _held = held.await;
        lease.extend(HOUR).await.unwrap();
        eventually("the old lease ends", async || {
            servers.ctl(&["lease", "list"]).contains("found 1 ")
        })
        .await;
    });
    assert!(key.unwrap().unwrap().expires_in > Some(HOUR / 2));
}

#[tokio::test]
async fn errors_name_etcd() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let config = Config::builder()
        .operation_timeout(Duration::from_millis(50))
        .build()
        .unwrap();
    let manager = Manager::single(EtcdNode::new([&address]), config).unwrap();
    for error in [
        manager.lock("r").try_acquire().await.unwrap_err(),
        manager.holder("r").await.unwrap_err(),
    ] {
        assert!(
            error.to_string().contains(&format!("etcd at {address}")),
            "{error}"
        );
    }
}
