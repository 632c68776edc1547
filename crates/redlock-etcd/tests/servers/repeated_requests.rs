//! Commands whose requests are repeated or delayed, at chosen points.

use std::assert_matches;
use std::time::Duration;

use redlock_driver::{
    Command, CommandId, Fault, Intent, NodeId, Reply, Runtime as _, Token, Transport, Ttl,
};
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT};
use redlock_tokio::{Error, Manager, Tokio};

use crate::relay::{DENIED, FULL, GrpcRelay, LEADER_CHANGED, NO_LEADER, OLD_TOKEN};
use crate::{HOUR, eventually, manager, patient, time_left};

const TOKEN: Token = Token::from_bytes([7; Token::LEN]);
const DELETE: Intent = Intent::CompareAndDelete { token: TOKEN };

fn acquire() -> Intent {
    Intent::SetNxPx {
        token: TOKEN,
        ttl: Ttl::from_millis(600_000).unwrap(),
    }
}

fn extend(seconds: u64) -> Intent {
    Intent::CompareAndPexpire {
        token: TOKEN,
        ttl: Ttl::from_millis(seconds * 1_000).unwrap(),
    }
}

/// A transport behind a relay.
struct Client<T> {
    runtime: Tokio,
    transport: T,
}

fn client(relay: &GrpcRelay) -> Client<impl Transport + use<>> {
    let runtime = Tokio::default();
    Client {
        transport: relay.node().transport(&runtime).unwrap(),
        runtime,
    }
}

impl<T: Transport> Client<T> {
    async fn send(&self, key: &str, intent: Intent) -> Result<Reply, Fault> {
        self.send_within(HANG_LIMIT, key, intent).await
    }

    async fn send_within(
        &self,
        limit: Duration,
        key: &str,
        intent: Intent,
    ) -> Result<Reply, Fault> {
        let (id, node, deadline) = (
            CommandId::new(1),
            NodeId::new(0),
            self.runtime.now().saturating_add(limit),
        );
        self.transport
            .send(&Command {
                id,
                node,
                deadline,
                key: key.into(),
                intent,
            })
            .await
    }
}

/// The leader executes the transaction and crashes, the next member does not know the token, and the login fails.
#[tokio::test]
async fn failed_login_after_an_executed_extension_leads_to_no_second_holder() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let holder = Manager::single(relay.node(), patient().build().unwrap()).unwrap();
    let lease = holder.lock("r").acquire().await.unwrap();
    relay.replace_reply("Txn", LEADER_CHANGED);
    relay.refuse("Txn", OLD_TOKEN);
    relay.refuse("Authenticate", DENIED);
    assert_matches!(lease.extend(HOUR).await, Err(Error::NotExtended(_)));
    // Takes longer than what the extension has left to do in the background.
    holder
        .lock("other")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();

    let second = manager(&servers, patient()).lock("r").try_acquire().await;
    assert!(lease.is_valid());
    assert_matches!(&second, Err(Error::NotAcquired(failure)) if failure.is_taken());
}

#[tokio::test]
async fn command_is_not_executed_only_if_none_of_its_tries_was() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let client = client(&relay);
    for intent in [acquire(), extend(600), DELETE] {
        for refusals in [
            &[("Txn", DENIED)][..],
            &[("Txn", NO_LEADER), ("Txn", DENIED)],
            &[("Txn", OLD_TOKEN), ("Txn", DENIED)],
            &[("Txn", OLD_TOKEN), ("Authenticate", DENIED)],
        ] {
            for executed in [false, true] {
                let key = format!("{intent:?}, {refusals:?}, executed: {executed}");
                client
                    .send(if intent == acquire() { "login" } else { &key }, acquire())
                    .await
                    .unwrap();
                if executed {
                    relay.replace_reply("Txn", LEADER_CHANGED);
                }
                for (method, error) in refusals {
                    relay.refuse(method, *error);
                }
                let fault = client.send(&key, intent.clone()).await.unwrap_err();
                assert_eq!(
                    matches!(fault, Fault::Unknown(_)),
                    executed,
                    "{key}: {fault:?}"
                );
                assert_eq!(relay.clear(), 0, "{key}");
            }
        }
    }
}

/// etcd may execute the transaction that it refuses because the database is full.
#[tokio::test]
async fn delete_in_a_full_database_may_be_executed() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let client = client(&relay);
    client.send("r", acquire()).await.unwrap();
    relay.replace_reply("Txn", FULL);
    relay.refuse("Range", DENIED);
    let reply = client.send("r", DELETE).await;
    assert_matches!(reply, Err(Fault::Unknown(_)));
}

#[tokio::test]
async fn delayed_extension_does_not_shorten_a_later_one() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let client = client(&relay);
    for step in ["Range", "LeaseGrant", "Txn"] {
        client.send(step, acquire()).await.unwrap();
        let held = relay.hold_request(step);
        let later = async {
            let _held = held.await;
            client.send(step, extend(3_600)).await
        };
        let (_, later) = tokio::join!(client.send(step, extend(100)), later);
        assert_eq!(later, Ok(Reply::Int(1)));
        assert!(
            time_left(&servers, step).await > Some(HOUR / 2),
            "delayed at {step}"
        );

        assert_eq!(client.send(step, extend(100)).await, Ok(Reply::Int(1)));
        assert!(
            time_left(&servers, step).await.unwrap() < HOUR / 2,
            "a later one may shorten it"
        );
    }
}

/// The first etcd lease of the delayed extension ends before the validity of the later one.
#[tokio::test]
async fn extension_that_is_overtaken_with_the_same_ttl_gets_a_new_etcd_lease() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let client = client(&relay);
    client.send("r", acquire()).await.unwrap();

    for _ in 0..3 {
        relay.edit_reply("LeaseGrant", <[u8]>::to_vec);
    }
    let held = relay.hold_request("Range");
    let later = async {
        let _held = held.await;
        client.send("r", extend(600)).await
    };

    let replies = tokio::join!(client.send("r", extend(600)), later);
    assert_eq!(replies, (Ok(Reply::Int(1)), Ok(Reply::Int(1))));
    assert_eq!(relay.clear(), 0, "a grant is missing");
}

/// A member that has passed a write on to a dead leader does not reply to it, also after the election.
#[tokio::test]
async fn write_without_a_reply_is_sent_to_the_same_member_again() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let client = client(&relay);
    let _held = relay.hold_request("LeaseGrant");
    assert_eq!(client.send("r", acquire()).await, Ok(Reply::Ok));
    let _held = relay.hold_request("Txn");
    assert_eq!(client.send("r", DELETE).await, Ok(Reply::Int(1)));

    // The second delete finds no key, which does not mean that the lease was lost.
    client.send("r", acquire()).await.unwrap();
    let _held = relay.hold_reply("Txn");
    assert_matches!(client.send("r", DELETE).await, Err(Fault::Unknown(_)));

    // The reply to the first one comes shortly after that to the second.
    client.send("r", acquire()).await.unwrap();
    let (first, second) = (relay.hold_reply("Txn"), relay.hold_reply("Txn"));
    let swap = async {
        let _first = first.await;
        drop(second.await);
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(
        tokio::join!(client.send("r", DELETE), swap).0,
        Ok(Reply::Int(1))
    );
}

#[tokio::test]
async fn delete_is_repeated_after_its_deadline() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let client = client(&relay);
    client.send("r", acquire()).await.unwrap();
    for _ in 0..100 {
        relay.refuse("Txn", NO_LEADER);
    }
    let reply = client
        .send_within(Duration::from_millis(200), "r", DELETE)
        .await;
    assert_matches!(reply, Err(Fault::Unknown(_)));
    relay.clear();
    eventually("the key is deleted", async || {
        time_left(&servers, "r").await.is_none()
    })
    .await;
}
