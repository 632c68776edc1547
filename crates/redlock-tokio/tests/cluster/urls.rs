//! Clusters and sentinels that are named by a URL.

use std::assert_matches;

use redis::cmd;
use redlock_tests::harness::{
    Cluster, HANG_LIMIT, SentinelDeployment, Server, may_own_servers, wait_until,
};
use redlock_tokio::topology::Trial;
use redlock_tokio::{Config, ConfigBuilder, ConfigError, Error, IntoNode as _, Manager, Tokio};

pub(crate) fn patient() -> ConfigBuilder {
    Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
}

pub(crate) fn manager(url: &str) -> Manager {
    Manager::single(url, patient().build().unwrap()).unwrap()
}

pub(crate) async fn cycle(manager: &Manager, key: &str) -> Result<(), Error> {
    manager.lock(key).try_acquire().await?.release().await
}

pub(crate) async fn refusal(url: &str) -> String {
    cycle(&manager(url), "{a}").await.unwrap_err().to_string()
}

pub(crate) async fn findings(url: &str) -> String {
    let report = manager(url)
        .verify_with(HANG_LIMIT, &Trial::default().fencing(true))
        .await
        .unwrap();
    report
        .findings
        .iter()
        .map(|finding| format!("{finding}\n"))
        .collect()
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(
        text.contains(part) && !text.contains("sesame"),
        "no {part:?} in: {text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn leases_work_while_their_slot_moves_and_waiters_are_woken() {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let manager = manager(&cluster.url());
    let refused = manager.lock("{a}").fencing("{b}").acquire().await;
    assert_matches!(refused, Err(Error::Config(ConfigError::CrossSlot { .. })));
    let (old, new) = (&cluster.shards()[2], &cluster.shards()[0]);
    let fenced = manager.lock("{a}fenced").fencing("{a}fence");
    let fenced = fenced.configure(|settings| settings.fencing_by_clock(false));
    fenced.acquire().await.unwrap().release().await.unwrap();
    let held = manager.lock("{a}").acquire().await.unwrap();

    let migration = cluster.begin_migration("{a}", old, new);
    cycle(&manager, "{a}free").await.unwrap();
    held.extend(20 * HANG_LIMIT).await.unwrap();
    migration.move_keys();
    held.extend(30 * HANG_LIMIT).await.unwrap();
    assert_has(&refusal(&cluster.url()).await, "locked by another client");
    let connection = cluster
        .url()
        .into_node(&Tokio::default())
        .unwrap()
        .connect_for("{a}")
        .await
        .unwrap();
    assert_eq!(
        connection
            .query::<String>(cmd("GET").arg("{a}"))
            .await
            .unwrap(),
        held.token().to_hex().as_str()
    );
    // A server runs a script with several keys only if it has all of them.
    let waiting = tokio::spawn(async move { fenced.try_acquire().await });
    wait_until("the acquire is put off", HANG_LIMIT, || {
        new.info("errorstat_TRYAGAIN").is_some()
    });
    migration.finish();
    assert_eq!(
        waiting
            .await
            .unwrap()
            .unwrap()
            .fencing_token()
            .unwrap()
            .get(),
        2
    );
    assert_eq!(manager.stats().attempts_failed, 0);

    let other = Manager::single(
        cluster.url(),
        patient().retry_delay(5 * HANG_LIMIT).build().unwrap(),
    )
    .unwrap();
    let waiter =
        tokio::spawn(async move { other.lock("{a}").acquire_within(10 * HANG_LIMIT).await });
    wait_until("the waiter watches", HANG_LIMIT, || {
        new.info("tracking_total_keys").as_deref() != Some("0")
    });
    held.release().await.unwrap();
    tokio::time::timeout(HANG_LIMIT, waiter)
        .await
        .unwrap()
        .unwrap()
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn verify_and_errors_name_the_shard_or_the_url_to_use() {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let [first, second, third] = cluster.shards() else {
        panic!("three shards")
    };
    let url = format!("write redis+cluster://{}", first.address());
    assert_has(&refusal(&first.url()).await, &url);
    assert_has(&findings(&first.url()).await, &url);
    let alone = Server::builder().direct().start();
    assert_has(
        &refusal(&format!("redis+cluster://{}", alone.address())).await,
        &format!("write redis://{}", alone.address()),
    );
    let guarded = Manager::single(
        cluster.url(),
        patient().restart_guard(20 * HANG_LIMIT).build().unwrap(),
    );
    assert_has(
        &cycle(&guarded.unwrap(), "{a}")
            .await
            .unwrap_err()
            .to_string(),
        "restart guard",
    );

    second.config_set("maxmemory-policy", "allkeys-lru");
    let found = findings(&cluster.url()).await;
    assert_has(&found, &format!("node {}: would evict", second.address()));
    assert!(
        found.matches("would evict").count() == 1 && !found.contains("cluster@"),
        "{found}"
    );
    for shard in cluster.shards() {
        assert_eq!(shard.keys(), [""; 0]);
        shard.config_set("min-replicas-to-write", "1");
        assert_has(&findings(&cluster.url()).await, "NOREPLICAS");
        shard.config_set("min-replicas-to-write", "0");
    }
    third.kill();
    assert_has(
        &findings(&cluster.url()).await,
        &format!("shard {}", third.address()),
    );
    cycle(&manager(&cluster.url()), "{b}").await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn sentinels_get_their_own_password_or_that_of_the_primary() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start_with_passwords("sesame", "other");
    let (sentinel, primary) = (deployment.sentinel(), &deployment.servers()[0]);
    let advice = format!(
        "this is a sentinel: write redis+sentinel://{}/mymaster",
        sentinel.address()
    );
    assert_has(&refusal(&sentinel.url()).await, &advice);
    assert_has(&findings(&sentinel.url()).await, &advice);
    let fenced = manager(&sentinel.url())
        .lock("a")
        .fencing("b")
        .try_acquire()
        .await;
    assert_has(&fenced.unwrap_err().to_string(), &advice);
    assert_has(
        &refusal(&format!(
            "redis+sentinel://:sesame@{}/m?sentinel_password=sesame",
            primary.address()
        ))
        .await,
        "26379",
    );

    let url = format!("redis+sentinel://:sesame@{}/mymaster/3", sentinel.address());
    assert_has(&refusal(&url).await, "?sentinel_password=");
    cycle(&manager(&format!("{url}?sentinel_password=other")), "a")
        .await
        .unwrap();
    cmd("ACL")
        .arg(&["SETUSER", "default", ">sesame"])
        .exec(&mut sentinel.connection())
        .unwrap();
    let _lease = manager(&url).lock("b").acquire().await.unwrap();
    assert!(
        deployment
            .servers()
            .iter()
            .any(|server| server.info("db3").is_some())
    );
}
