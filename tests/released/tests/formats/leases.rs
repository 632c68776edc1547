//! Uses the leases of a fixture, and the keys beside them.

use std::time::{Duration, UNIX_EPOCH};

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use redlock_tokio::{Error, Manager, Ticket};
use tokio::task::JoinHandle;

use crate::fixture::Loaded;
use crate::stores;

pub(crate) async fn owner_tokens_exclude(stored: &Loaded) {
    for (_, manager) in stored.managers() {
        assert_taken(&manager, "plain").await;
        let holder = manager.holder("plain").await.unwrap().unwrap();
        assert_eq!((holder.label(), holder.is_released()), (None, false));
    }

    let manager = stored.on_redis();
    assert_taken(&manager, "fenced").await;

    // A ticket matches only a value that has the form of an owner token.
    let token = stored.value("string", "plain", "expires");
    take_over(&manager, "plain", &format!("ticket-{token}")).await;
}

pub(crate) async fn counter_goes_on(stored: &Loaded, resource: &str) {
    let counter = format!("{resource}-fence");
    let last: u64 = stored.value("string", &counter, "stays").parse().unwrap();
    stored.redis.del(resource);

    let lock = stored.on_redis().lock(resource).fencing(&*counter);
    let lease = lock.try_acquire().await.unwrap();
    assert_eq!(lease.fencing_token().unwrap().get(), last + 1);
    assert_eq!(stored.redis.get(&counter), Some((last + 1).to_string()));
    assert_eq!(stored.redis.pttl(&counter), -1);
    lease.release().await.unwrap();
}

pub(crate) async fn labels_are_read(stored: &Loaded) {
    for (kind, manager) in stored.managers() {
        for (resource, label, is_released) in
            [("labelled", "build 7", false), ("kept", "build 8", true)]
        {
            assert_taken(&manager, resource).await;
            let holder = manager.holder(resource).await.unwrap().unwrap();
            assert_eq!(
                (holder.label(), holder.is_released()),
                (Some(label), is_released)
            );

            let words = Vec::from_iter(stored.value(kind, resource, "expires").split(' '));
            let since = UNIX_EPOCH + Duration::from_millis(words[2].parse().unwrap());
            assert_eq!(holder.since(), Some(since));
            assert_eq!(holder.pid(), Some(words[3].parse().unwrap()));
            assert_eq!(holder.host(), Some(words[4]));
        }
    }
}

pub(crate) async fn tickets_are_taken_over(stored: &Loaded) {
    // The writer has printed the ticket of Redis first.
    let tickets = stored.entries.iter().filter(|entry| entry.kind == "ticket");
    let [of_redis, of_etcd] = Vec::from_iter(tickets).try_into().unwrap();
    take_over(&stored.on_redis(), &of_redis.key, &of_redis.value).await;

    // On etcd, a ticket cannot be taken over. It only names the value that may be deleted.
    assert_taken(&stored.on_etcd().unwrap(), &of_etcd.key).await;
    let ticket: Ticket = of_etcd.value.parse().unwrap();
    let value = stored.value("etcd", &of_etcd.key, "expires");
    assert_eq!(ticket.token().to_hex().as_str(), value);
}

/// The stored line has the place 2, which has become the first.
pub(crate) fn waiter_joins_the_line_on_redis(stored: &Loaded) {
    let is_of_line = |key: &&str| key.starts_with("awaited:");
    let of_redis = stored.entries.iter().filter(|entry| entry.kind == "string");
    let keys = Vec::from_iter(of_redis.map(|entry| &*entry.key).filter(is_of_line));
    let [line, place, first] = keys.try_into().unwrap();
    let await_value = |key: &str, value: &str| {
        wait_until(&format!("{key} is {value}"), HANG_LIMIT, || {
            stored.redis.get(key).as_deref() == Some(value)
        });
    };

    let waiter = spawn_waiter(&stored.on_redis());
    await_value(line, "2 3");
    await_value(&place.replace('2', "3"), "1");

    stored.redis.del(place);
    await_value(&first.replace('2', "3"), "1");
    waiter.abort();
}

pub(crate) fn waiter_joins_the_line_on_etcd(stored: &Loaded) {
    let mut of_etcd = stored.entries.iter().filter(|entry| entry.kind == "etcd");
    let place = of_etcd
        .find(|entry| entry.key.starts_with("awaited:"))
        .unwrap();

    let waiter = spawn_waiter(&stored.on_etcd().unwrap());
    wait_until("there are two places of one form", HANG_LIMIT, || {
        let entries = stores::read_etcd(stored.etcd.as_ref().unwrap());
        entries
            .iter()
            .filter(|entry| entry.pattern() == place.pattern())
            .count()
            == 2
    });
    waiter.abort();
}

pub(crate) async fn probe_uses_the_stored_key(stored: &Loaded) {
    let old = stored
        .entries
        .iter()
        .find(|entry| entry.kind == "brief")
        .unwrap();
    assert!(stored.on_redis().probe("probed").await.unwrap().is_usable());

    let new = stores::brief_keys(&stored.redis);
    assert_eq!(
        Vec::from_iter(new.iter().map(|entry| &entry.key)),
        [&old.key]
    );
}

async fn assert_taken(manager: &Manager, resource: &str) {
    let result = manager.lock(resource).try_acquire().await;
    let is_taken = matches!(&result, Err(Error::NotAcquired(failure)) if failure.is_taken());
    assert!(is_taken, "{resource}: {result:?}");
}

/// Takes a lease over, and releases it.
async fn take_over(manager: &Manager, resource: &str, ticket: &str) {
    let lock = manager.lock(resource);
    let lease = lock.take_over(&ticket.parse().unwrap()).await.unwrap();
    lease.release().await.unwrap();
    assert_eq!(manager.holder(resource).await.unwrap(), None);
}

fn spawn_waiter(manager: &Manager) -> JoinHandle<()> {
    let lock = manager.lock("awaited");
    tokio::spawn(async move { drop(lock.acquire_within(10 * HANG_LIMIT).await) })
}
