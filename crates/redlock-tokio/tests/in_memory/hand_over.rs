//! A lease that passes from one manager to another.

#![cfg(test)]

use std::time::Duration;

use redlock_tokio::{Config, Error, Manager, MemoryServer, Ticket, Tokio};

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
