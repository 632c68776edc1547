//! A lease that passes from one manager to another.

#![cfg(test)]

use std::assert_matches;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use redlock_driver::{Command, Reply, Transport};
use redlock_tokio::{
    Config, ConfigError, Error, Fault, Manager, MemoryServer, Node, Pttl, Ticket, Tokio,
};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const SPAN: Duration = Duration::from_secs(600);

fn servers(count: usize) -> Vec<MemoryServer> {
    (0..count)
        .map(|_| MemoryServer::new(Tokio::default()))
        .collect()
}

fn manager(servers: &[MemoryServer]) -> Manager {
    match servers {
        [server] => Manager::single(server, Config::default()).unwrap(),
        _ => Manager::redlock(servers, Config::default()).unwrap(),
    }
}

async fn ticket(servers: &[MemoryServer]) -> Ticket {
    manager(servers)
        .lock("a")
        .acquire()
        .await
        .unwrap()
        .hand_over(SPAN)
        .await
        .unwrap()
}

fn is_free(servers: &[MemoryServer]) -> bool {
    servers.iter().all(|server| server.get("a").is_none())
}

#[tokio::test(start_paused = true)]
async fn resource_stays_locked_from_giver_to_receiver() {
    for servers in [1, 3, 5].map(servers) {
        let (giver, receiver) = (manager(&servers), manager(&servers));
        let lease = giver.lock("a").auto_renew(SECOND).acquire().await.unwrap();
        let lost = lease.lost();
        let ticket = lease.hand_over(SPAN).await.unwrap();
        assert_eq!(lost.or_released().await, None);
        giver.close().await;
        assert_eq!(
            (
                giver.stats().handed_over,
                giver.stats().given_up,
                giver.stats().running
            ),
            (1, 0, 0)
        );
        sleep(SPAN - 2 * SECOND).await;

        let lock = receiver.lock("a").auto_renew(SECOND);
        let waiter = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire_within(SPAN).await }
        });
        sleep(SECOND).await;
        let lease = lock
            .take_over(&ticket.to_string().parse().unwrap())
            .await
            .unwrap();
        assert_ne!(lease.token(), ticket.token());
        assert_matches!(lock.take_over(&ticket).await, Err(Error::LockLost(_)));
        sleep(40 * SECOND).await;
        assert!(lease.is_valid() && !waiter.is_finished());
        lease.release().await.unwrap();
        assert!(waiter.await.unwrap().is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn old_or_wrong_ticket_acquires_nothing() {
    let servers = servers(3);
    let (ticket, receiver) = (ticket(&servers).await, manager(&servers));
    assert_matches!(
        receiver.lock("b").take_over(&ticket).await,
        Err(Error::LockLost(_))
    );
    sleep(SPAN).await;
    assert_matches!(
        receiver.lock("a").fencing("fence").take_over(&ticket).await,
        Err(Error::LockLost(_))
    );
    assert!(servers.iter().all(|server| server.keys().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn ticket_that_reached_no_node_can_be_used_again() {
    let servers = servers(3);
    let (ticket, lock) = (ticket(&servers).await, manager(&servers).lock("a"));
    servers.iter().for_each(|server| server.refuse(true));
    assert_matches!(
        lock.take_over(&ticket).await,
        Err(Error::NotAcquired(it)) if it.is_unreachable()
    );
    servers[1..].iter().for_each(|server| server.refuse(false));
    assert!(lock.take_over(&ticket).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn receiver_gets_a_larger_fencing_token_from_counters_that_differ() {
    for servers in [1, 3].map(servers) {
        let lock = manager(&servers).lock("a").fencing("fence");
        let lease = lock.acquire().await.unwrap();
        let ahead = lease.fencing_token().unwrap().get() + 3_600_000_000;
        let ticket = lease.hand_over(SPAN).await.unwrap();
        servers
            .iter()
            .zip(ahead..)
            .for_each(|(server, number)| server.set("fence", &number.to_string(), None));
        assert!(
            lock.take_over(&ticket)
                .await
                .unwrap()
                .fencing_token()
                .unwrap()
                .get()
                > ahead
        );
    }
}

#[tokio::test(start_paused = true)]
async fn receiver_repairs_a_node_without_the_ticket() {
    let servers = servers(3);
    let ticket = ticket(&servers).await;
    servers[0].remove("a");
    let lock = manager(&servers)
        .lock("a")
        .auto_renew(SECOND)
        .configure(|settings| settings.repair(true));
    let lease = lock.take_over(&ticket).await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(
        servers[0].get("a").unwrap(),
        lease.token().to_hex().as_str()
    );
}

#[tokio::test(start_paused = true)]
async fn close_waits_until_the_slowest_node_has_the_span() {
    let servers = servers(3);
    servers[2].set_request_delay(SECOND / 10);
    let giver = manager(&servers);
    let _ticket = giver
        .lock("a")
        .acquire()
        .await
        .unwrap()
        .hand_over(SPAN)
        .await
        .unwrap();
    giver.close().await;
    assert_eq!(servers[2].pttl("a"), Pttl::Expires(SPAN));
}

#[tokio::test(start_paused = true)]
async fn hand_over_that_is_dropped_after_its_replies_releases() {
    let servers = servers(3);
    let manager = manager(&servers);
    let lease = manager.lock("a").acquire().await.unwrap();
    servers
        .iter()
        .for_each(|server| server.set_reply_delay(SECOND / 10));
    {
        let mut handing = pin!(lease.hand_over(SPAN));
        assert!(
            handing
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        sleep(SECOND).await;
    }
    sleep(SECOND).await;
    assert!(is_free(&servers));
}

#[tokio::test(start_paused = true)]
async fn span_that_a_late_renewal_could_shorten_is_not_promised() {
    let servers = servers(1);
    let manager = manager(&servers);
    let lease = manager
        .lock("a")
        .auto_renew(SECOND)
        .acquire()
        .await
        .unwrap();
    servers[0].set_request_delay(10 * SECOND);
    sleep(SECOND * 11 / 10).await;
    servers[0].set_request_delay(Duration::ZERO);
    let error = lease.hand_over(SPAN).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("shorter extension may still take effect"),
        "{error}"
    );
    sleep(SECOND).await;
    assert!(is_free(&servers));
}

struct Unused;

impl Transport for Unused {
    fn send(
        &self,
        command: &Command,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        let command = command.clone();
        async move { panic!("{command:?} was sent") }
    }

    fn supports_extras(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn unsupported_locks_and_nodes_are_refused() {
    let is_refused = |error| matches!(error, Error::Config(ConfigError::Unsupported { .. }));
    let servers = servers(1);
    let (ticket, manager) = (ticket(&servers).await, manager(&servers));
    for lock in [
        manager.lock_all(["b", "c"]),
        manager.lock("d").hold_at_least(SECOND),
    ] {
        assert!(is_refused(lock.take_over(&ticket).await.unwrap_err()));
        assert!(is_refused(
            lock.acquire()
                .await
                .unwrap()
                .hand_over(SPAN)
                .await
                .unwrap_err()
        ));
    }
    sleep(2 * SECOND).await;
    assert_eq!(
        (servers[0].keys(), manager.stats().running),
        (vec!["a".to_owned()], 0)
    );

    let nodes = ["x", "y", "z"].map(|name| Node::transport(name, Unused));
    let lock = Manager::redlock(nodes, Config::default())
        .unwrap()
        .lock("a");
    assert!(is_refused(lock.take_over(&ticket).await.unwrap_err()));
    assert!(is_refused(
        lock.shared_fencing("fence").acquire().await.unwrap_err()
    ));
}

#[tokio::test(start_paused = true)]
async fn failed_hand_over_says_that_the_lease_is_released() {
    let servers = servers(3);
    let lease = manager(&servers).lock("a").acquire().await.unwrap();
    servers[1..].iter().for_each(|server| server.refuse(true));
    let kept = lease.extend(SPAN).await.unwrap_err().to_string();
    assert!(
        kept.starts_with("not extended, but not lost either: "),
        "{kept}"
    );
    let error = lease.hand_over(SPAN).await.unwrap_err();
    let start = "not handed over, so the lease is released: extended at ";
    assert!(
        matches!(error, Error::NotExtended(_)) && error.to_string().starts_with(start),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn node_without_the_ticket_is_not_called_locked() {
    let servers = servers(3);
    let ticket = ticket(&servers[..1]).await;
    servers[2].refuse(true);
    let error = manager(&servers)
        .lock("a")
        .take_over(&ticket)
        .await
        .unwrap_err();
    let text = error.to_string();
    assert!(
        matches!(error, Error::NotAcquired(_)) && text.starts_with("not taken over: "),
        "{text}"
    );
    assert!(
        text.contains("does not have the ticket") && !text.contains("locked"),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn outage_is_transient_and_a_used_ticket_is_not() {
    for servers in [servers(1), servers(3)] {
        let ticket = ticket(&servers).await;
        let lock = manager(&servers).lock("a");

        servers.iter().for_each(|server| server.refuse(true));
        assert!(lock.take_over(&ticket).await.unwrap_err().is_transient());

        servers.iter().for_each(|server| server.refuse(false));
        let _lease = lock.take_over(&ticket).await.unwrap();
        assert!(!lock.take_over(&ticket).await.unwrap_err().is_transient());
    }
}
