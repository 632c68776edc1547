//! Drills for the routine operations that must raise no alarm: in the log of a running program, in
//! its health, in the mail of cron or in `redlock check`.

use std::io::Write as _;
use std::net::TcpStream;

use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, Server, Warnings, may_own_servers, unique, wait_until};
use redlock_tokio::{Hazard, Lease, Manager, Protection};
use tokio::runtime::Runtime;

use super::support::{
    Deployment, Kind, check, connected_manager, count_alarms, program, resource, runtime,
};
use crate::support::{Finished, ms};

#[test]
#[ignore = "slow"]
fn backup_of_a_lone_server_raises_no_alarm() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let service = Service::start(server.url());

    back_up(&service, &server);
    check(&server.url()).assert(0, "backlog and no replica");

    // A new process finds the backlog in its first reply.
    Service::start(server.url()).expect_no_alarm("a later start", &server);
}

#[test]
#[ignore = "slow"]
fn routine_operations_raise_no_alarm_behind_a_plain_url() {
    play(Kind::PlainUrl);
}

#[test]
#[ignore = "slow"]
fn routine_operations_raise_no_alarm_behind_sentinels() {
    play(Kind::Sentinel);
}

#[test]
#[ignore = "slow"]
fn routine_operations_raise_no_alarm_on_a_cluster() {
    play(Kind::Cluster);
}

fn play(kind: Kind) {
    if !may_own_servers() {
        return;
    }
    let mut deployment = Deployment::start(kind);
    let service = Service::start(deployment.url());

    back_up(&service, deployment.primary());
    let _added = add_replicas(&service, &mut deployment);
    upgrade_replica(&service, &deployment);
}

fn back_up(service: &Service, primary: &Server) {
    // Like `redis-cli --rdb`, this asks for a copy and announces no port.
    let mut backup = TcpStream::connect(primary.address()).unwrap();
    backup.write_all(b"SYNC\r\n").unwrap();
    wait_for_list(primary, |it| it.contains("port=0,"));
    service.expect_no_alarm("a running backup", primary);

    drop(backup);
    wait_for_list(primary, |it| !it.contains("port=0,"));
    service.expect_no_alarm("a finished backup", primary);
}

/// Adds an ordinary replica and a read replica. Returns those that the deployment does not own.
fn add_replicas(service: &Service, deployment: &mut Deployment) -> Vec<Server> {
    let mut added = Vec::new();
    if let Deployment::Cluster(cluster) = deployment {
        let shard = Some(cluster.shard_of(&resource("")));
        cluster.add_server(|it| it, shard);
        cluster.add_server(|it| it, shard);

        let for_reads = cluster.servers().last().unwrap();
        for_reads.config_set("cluster-replica-no-failover", "yes");
    } else {
        let primary = deployment.primary();
        let start = |priority| {
            let port = primary.public_port();
            let settings = format!("replicaof 127.0.0.1 {port}\nreplica-priority {priority}");
            Server::builder().direct().config(&settings).start()
        };
        let ordinary = start(100);
        primary.wait_for_confirmation(2);

        primary.config_set("repl-diskless-sync", "yes");
        primary.config_set("repl-diskless-sync-delay", "600");
        let for_reads = start(0);
        wait_for_list(primary, |it| it.contains("wait_bgsave"));
        if let Deployment::Sentinel(sentinels) = deployment {
            sentinels.wait_until_replica_has(for_reads.port(), "slave-priority", Some("0"));
        }

        let primary = deployment.primary();
        service.expect_no_alarm("a read replica that waits for its copy", primary);
        primary.config_set("repl-diskless-sync-delay", "0");
        added = vec![ordinary, for_reads];
    }

    deployment.primary().wait_for_confirmation(3);
    service.expect_no_alarm("a read replica", deployment.primary());
    added
}

fn upgrade_replica(service: &Service, deployment: &Deployment) {
    let (primary, replica) = (deployment.primary(), deployment.replica());
    replica.shut_down();
    service.expect_no_alarm("a replica that is stopped for an upgrade", primary);

    replica.restart();
    if let Deployment::PlainUrl(_) = deployment {
        replica.follow(primary);
    }
    primary.wait_for_confirmation(3);
    service.expect_no_alarm("an upgraded replica", primary);
}

/// Waits until the primary's list of its replicas is as wanted.
fn wait_for_list(primary: &Server, is_wanted: impl Fn(&str) -> bool) {
    wait_until("the list of replicas has changed", HANG_LIMIT, || {
        let info = cmd("INFO")
            .arg("replication")
            .query(&mut primary.connection());
        info.is_ok_and(|it: String| is_wanted(&it))
    });
}

/// A running program with a leader.
struct Service {
    url: String,
    warnings: Warnings,
    leader: Lease,
    manager: Manager,
    runtime: Runtime,
}

impl Service {
    fn start(url: String) -> Self {
        let (runtime, warnings) = (runtime(), Warnings::record());
        let manager = runtime.block_on(connected_manager(&url));
        let lock = manager
            .lock(resource(&unique("leader")))
            .auto_renew(ms(100));
        let leader = runtime.block_on(lock.acquire_within(HANG_LIMIT)).unwrap();

        Self {
            url,
            warnings,
            leader,
            manager,
            runtime,
        }
    }

    #[track_caller]
    fn expect_no_alarm(&self, step: &str, primary: &Server) {
        let line = format!("run --resource {} --wait 1m -- true", resource("job"));
        let job = Finished::of(&mut program(&self.url, &line));
        assert_eq!((job.code, job.stderr.as_str()), (0, ""), "{step}");

        let checked = check(&self.url);
        assert_eq!(checked.code, 0, "{step}: {checked:?}");

        // This makes the program ask for the replicas, which it otherwise does every few seconds.
        let verified = self.runtime.block_on(self.manager.verify(HANG_LIMIT));
        verified.unwrap();

        let health = self.manager.health();
        let failover = health.nodes()[0].protections().against(Hazard::Failover);
        assert!(
            !matches!(failover, Protection::Off(_)),
            "{step}: {failover}"
        );

        let alarms = count_alarms(&self.warnings, &self.manager, primary);
        assert_eq!(alarms, 0, "{step}: {:#?}", self.warnings.containing(""));
        assert!(self.leader.is_valid(), "{step}");
    }
}
