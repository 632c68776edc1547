//! Replicas confirm wherever `WAIT` works, also if `INFO` is forbidden or does not list them.

use std::time::Duration;

use futures_util::future::join_all;
use redis::cmd;
use redlock_tests::harness::{
    Commands, HANG_LIMIT, Refusal, Relay, ReplicaList, SERVICES, SentinelDeployment, Server,
    Service, may_own_servers, report_not_run, wait_until,
};
use redlock_tokio::{Error, Lease, Manager};
use tokio::time::sleep;

use super::support::{
    as_user, check, connected_manager, has_key, manager, primary_and_replica, promised, resource,
    runtime, seconds, timed,
};

const WITHOUT_INFO: &str = "user limited on >secret ~* &* +@all -@dangerous";

const LAG: Duration = seconds(3);

#[test]
#[ignore = "slow"]
fn failover_gives_one_holder_for_a_user_without_info_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().relayed().config(WITHOUT_INFO));

    runtime().block_on(async {
        let holder = connected_manager(&as_user("limited", &primary.relay().url())).await;
        primary.relay().delay_replication(LAG);
        let lease = holder.lock(resource("payout")).try_acquire().await.unwrap();

        primary.kill();
        primary.relay().reset_all();
        replica.promote();

        let rival = connected_manager(&as_user("limited", &replica.relay().url())).await;
        assert_is_taken(&rival, &lease).await;

        // The address of the holder follows the failover.
        primary.relay().set_target(replica.address());
        let released = release_at(&holder, lease);
        let lock = rival.lock(resource("payout"));
        let ((), acquired) = tokio::join!(released, lock.acquire_within(HANG_LIMIT));
        let _lease = acquired.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn user_without_info_gets_the_confirmation_of_a_replica_that_joins_later() {
    if !may_own_servers() {
        return;
    }
    let builder = Server::builder().relayed().config(WITHOUT_INFO);
    let [primary, replica] = [(); 2].map(|()| builder.clone().start());

    runtime().block_on(async {
        let manager = connected_manager(&as_user("limited", &primary.relay().url())).await;
        replica.follow(&primary);
        primary.wait_for_confirmation(1);

        // Only a dial counts replicas, and a connection in use is replaced after 30 s.
        call_for(45, &manager).await;

        primary.relay().delay_replication(LAG);
        let lease = manager.lock(resource("later")).try_acquire().await.unwrap();
        assert!(has_key(&replica, lease.resource()));
    });
}

#[test]
#[ignore = "slow"]
fn user_that_gets_info_while_its_program_runs_has_its_writes_confirmed() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().relayed().config(WITHOUT_INFO));

    runtime().block_on(async {
        let manager = connected_manager(&as_user("limited", &primary.relay().url())).await;
        cmd("ACL")
            .arg(&["SETUSER", "limited", "+info"])
            .exec(&mut primary.connection())
            .unwrap();
        call_for(12, &manager).await;

        primary.relay().delay_replication(LAG);
        let lease = manager.lock(resource("later")).try_acquire().await.unwrap();
        assert!(has_key(&replica, lease.resource()));
    });
}

#[test]
#[ignore = "slow"]
fn replica_that_stops_holds_up_no_user_with_role_in_place_of_info() {
    if !may_own_servers() {
        return;
    }
    let user = format!("{WITHOUT_INFO} +role");
    let [primary, replica] = primary_and_replica(&Server::builder().relayed().config(&user));

    assert_only_online_replica_is_awaited(&primary, &replica);
}

#[test]
#[ignore = "slow"]
fn replica_that_stops_holds_up_no_user_without_info_from_redis_7_2_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().relayed().config(WITHOUT_INFO));
    if is_before_7_2(&primary) {
        return report_not_run("on this server, WAIT cannot count the replicas that are online");
    }

    assert_only_online_replica_is_awaited(&primary, &replica);
}

fn assert_only_online_replica_is_awaited(primary: &Server, replica: &Server) {
    runtime().block_on(async {
        let manager = connected_manager(&as_user("limited", &primary.relay().url())).await;
        primary.relay().delay_replication(LAG);
        let lease = acquire(&manager, "late").await;
        assert!(has_key(replica, lease.resource()));
        lease.release().await.unwrap();

        // A new connection counts the replicas only once in 5 s.
        sleep(seconds(5)).await;

        replica.kill();
        wait_until("the primary has no replica", HANG_LIMIT, || {
            primary.info("connected_slaves").as_deref() == Some("0")
        });

        let (_lease, took) = timed(acquire(&manager, "alone")).await;
        assert!(took <= promised(seconds(2)), "{took:?}");
    });
}

/// All services are in front of one primary, so that they share the time of its lag.
#[test]
#[ignore = "slow"]
fn replica_confirms_behind_each_service_that_has_wait_on_each_server() {
    static KVROCKS: Service = Service {
        name: "the INFO of Kvrocks",
        replicas: ReplicaList::WithoutStates,
        ..Service::REDIS
    };
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().relayed());
    let services = working_services().filter(|it| it.supports("WAIT"));

    runtime().block_on(async {
        let clients = clients_of(services.chain([&KVROCKS]), &primary).await;
        primary.relay().delay_replication(LAG);

        let calls = clients.iter().map(async |client| {
            let name = client.service.name;
            let mut leases = vec![acquire(&client.manager, name).await];
            assert!(has_key(&replica, &resource(name)), "{name}");

            if client.new_process_finds_late_replica(&primary) {
                let name = format!("{name}, a new process");
                leases.push(acquire(&manager(&client.url), &name).await);
                assert!(has_key(&replica, &resource(&name)), "{name}");
            }
            leases
        });
        let leases = join_all(calls).await;

        primary.kill();
        primary.relay().reset_all();
        replica.promote();

        let rival = connected_manager(&replica.url()).await;
        for lease in leases.iter().flatten() {
            assert_is_taken(&rival, lease).await;
        }
    });
}

#[test]
fn check_knows_that_kvrocks_has_wait_and_notes_a_delayed_replication() {
    static KVROCKS: Service = Service {
        name: "the WAIT of Kvrocks",
        refuses: &[(
            Commands::These(&["WAIT 0"]),
            Refusal::Error("ERR numreplicas should be a positive integer"),
        )],
        ..Service::REDIS
    };
    if !may_own_servers() {
        return;
    }
    let builder = Server::builder().direct();
    let [primary, _replica] = primary_and_replica(&builder.config("repl-disable-tcp-nodelay yes"));

    let service = KVROCKS.start(primary.address());
    check(&service.url()).assert(0, "(repl-disable-tcp-nodelay yes)");
}

#[test]
#[ignore = "slow"]
fn services_without_wait_grant_leases_while_the_replica_is_frozen() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().direct());
    let services = working_services().filter(|it| !it.supports("WAIT"));

    runtime().block_on(async {
        let clients = clients_of(services, &primary).await;
        assert!(!clients.is_empty());
        replica.freeze();

        for client in clients {
            let name = client.service.name;
            let lock = client.manager.lock(resource(name));
            let acquired = lock.acquire_within(seconds(5)).await;
            let lease = acquired.unwrap_or_else(|error| panic!("{name}: {error}"));
            lease.release().await.unwrap();
        }
    });
}

#[test]
#[ignore = "slow"]
fn replica_without_offsets_confirms_behind_sentinels() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().replicas(1);
    let deployment = deployment.servers(|server| server.relayed()).start();
    let [primary, replica] = deployment.servers();

    // Only clients get the replies of Dragonfly. To them, the sentinels name its address.
    let mut services = SERVICES.iter();
    let dragonfly = services.find(|it| it.name.starts_with("Dragonfly"));
    let dragonfly = Relay::start(dragonfly.unwrap().start(primary.address()).address());
    let (url, relays) = deployment.with_one_sentinel_away(Duration::ZERO);
    for relay in &relays {
        relay.replace_port(primary.public_port(), dragonfly.port());
    }

    runtime().block_on(async {
        let manager = connected_manager(&url).await;
        call_for(12, &manager).await;

        primary.relay().delay_replication(LAG);

        // Without offsets, only a `WAIT` confirms. Before Redis 7.2 it covers the messages of the
        // sentinels too, so a replica that lags may never be counted. It is then ruled out.
        let (lease, took) = timed(acquire(&manager, "payout")).await;
        assert!(has_key(replica, lease.resource()));
        assert!(took <= promised(seconds(10)), "{took:?}");
    });
    assert!(dragonfly.connections() > 0);
}

/// A manager behind a simulated service.
struct Client {
    service: &'static Service,
    url: String,
    manager: Manager,
}

impl Client {
    /// Before Redis 7.2, `WAIT` does not count a replica that is behind the writes of other clients.
    /// If `INFO` hides that replica too, nothing shows it.
    fn new_process_finds_late_replica(&self, primary: &Server) -> bool {
        let is_hidden = matches!(
            self.service.replicas,
            ReplicaList::RoleOnly | ReplicaList::NoSection
        );
        !(is_hidden && is_before_7_2(primary))
    }
}

fn is_before_7_2(server: &Server) -> bool {
    let version = server.info("redis_version").unwrap();
    version.starts_with("6.") || version.starts_with("7.0.")
}

/// Returns the services that can acquire and release leases.
fn working_services() -> impl Iterator<Item = &'static Service> {
    SERVICES.iter().filter(|service| service.supports("EVAL"))
}

async fn clients_of(
    services: impl Iterator<Item = &'static Service>,
    primary: &Server,
) -> Vec<Client> {
    let mut clients = Vec::new();
    for service in services {
        let url = service.start(primary.address()).url();
        let manager = connected_manager(&url).await;
        clients.push(Client {
            service,
            url,
            manager,
        });
    }
    clients
}

async fn acquire(manager: &Manager, name: &str) -> Lease {
    let acquired = manager.lock(resource(name)).try_acquire().await;
    acquired.unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Uses a manager for this many seconds. It asks for a list of the replicas every 10 s.
async fn call_for(duration: u32, manager: &Manager) {
    for _ in 0..duration {
        acquire(manager, "tick").await.release().await.unwrap();
        sleep(seconds(1)).await;
    }
}

/// Releases a lease once its manager has connected again.
async fn release_at(manager: &Manager, lease: Lease) {
    let lock = manager.lock(resource("again"));
    let _connected = lock.acquire_within(HANG_LIMIT).await.unwrap();
    lease.release().await.unwrap();
}

async fn assert_is_taken(rival: &Manager, lease: &Lease) {
    let acquired = rival.lock(lease.resource()).try_acquire().await;
    let is_taken = matches!(&acquired, Err(Error::NotAcquired(refusal)) if refusal.is_taken());
    assert!(is_taken, "{}: {acquired:?}", lease.resource());
}
