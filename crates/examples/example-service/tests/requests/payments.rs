//! The service's transaction and its streamed response, on a real PostgreSQL.

use std::assert_matches;

use redlock_tests::harness::{HANG_LIMIT, own_servers, wait_until};
use rustix::process::Signal;

use crate::database::{Blocker, SLOW_COMMIT, payments, query};
use crate::log::Log;
use crate::service::{Reply, Service, hang_up, key_of};

const PAY: &str = "POST /orders/7/pay";
const CHECK_OUT: &str = "POST /orders/7/checkout";

/// Hangs up on the first service during a slow `COMMIT`, stops it, and asks the second again.
pub(crate) fn assert_pays_once_through_a_hang_up_and_a_stop(
    [first, second]: [Service; 2],
    request: &str,
) {
    let slow = Blocker::start(SLOW_COMMIT);
    let client = first.send(request);
    slow.wait_for(1);
    hang_up(client);

    first.begin_stop(Signal::TERM);
    assert_eq!(second.request(request).status, 409);

    drop(slow);
    first.finish();
    assert_eq!(payments(), 1);
    assert_eq!(second.request(request).status, 200);
    assert_eq!(payments(), 1);
}

#[test]
fn transaction_pays_once_through_a_hang_up_and_a_stop() {
    let Some(nodes) = own_servers(1) else { return };
    let services = [(); 2].map(|()| Service::start(&nodes[0].url(), &Log::new()));

    assert_pays_once_through_a_hang_up_and_a_stop(services, PAY);
}

#[test]
fn checkout_pays_once_through_a_hang_up_and_a_stop() {
    let Some(nodes) = own_servers(1) else { return };
    let services = [(); 2].map(|()| Service::start(&nodes[0].url(), &Log::new()));

    assert_pays_once_through_a_hang_up_and_a_stop(services, CHECK_OUT);
}

#[test]
fn checkout_streams_all_pages_and_releases_the_lease() {
    let Some(nodes) = own_servers(1) else { return };
    let service = Service::start(&nodes[0].url(), &Log::new());

    let reply = service.request(CHECK_OUT);

    assert_eq!((reply.status, payments()), (200, 1));
    assert!(reply.body.contains("order 7, page 3"), "{reply:?}");
    assert!(reply.body.ends_with("0\r\n\r\n"), "{reply:?}");
    wait_until("the lease is released", HANG_LIMIT, || {
        nodes[0].get(&key_of(7)).is_none()
    });
}

#[test]
fn missing_order_and_stale_token_pay_nothing() {
    let Some(nodes) = own_servers(1) else { return };
    let service = Service::start(&nodes[0].url(), &Log::new());
    query(&format!("UPDATE orders SET fence = {}", i64::MAX));

    assert_eq!(service.request("POST /orders/100/pay").status, 404);
    assert_eq!(service.request(PAY).status, 503);
    assert_eq!(payments(), 0);
}

#[test]
fn second_holder_does_not_pay_again_during_the_commit_of_a_lost_lease() {
    let Some(nodes) = own_servers(1) else { return };
    let [first, second] = [(); 2].map(|()| Service::start(&nodes[0].url(), &Log::new()));
    let slow = Blocker::start(SLOW_COMMIT);
    let late = first.send(PAY);
    slow.wait_for(1);

    nodes[0].del(&key_of(7));
    let next = second.send(PAY);
    wait_until("the order is locked again", HANG_LIMIT, || {
        nodes[0].get(&key_of(7)).is_some()
    });
    drop(slow);

    // The first gets 503 only if a renewal has noticed the loss before the end of its `COMMIT`.
    let [late, next] = [late, next].map(|it| Reply::read(it).status);
    assert_matches!(late, 200 | 503);
    assert_eq!((next, payments()), (200, 1));
}

/// The handler with a thread is tested in `blocking_work`.
#[test]
fn lost_lease_gives_503_in_each_handler_and_is_logged_in_the_span_of_its_request() {
    let Some(nodes) = own_servers(1) else { return };
    let log = Log::new();
    let service = Service::start(&nodes[0].url(), &log);
    let slow = Blocker::start("TRIGGER slow BEFORE UPDATE ON orders");
    let paths = ["/orders/1/ship", "/orders/2/pay", "/orders/3/checkout"];
    let clients = paths.map(|path| service.send(&format!("POST {path}")));
    slow.wait_for(paths.len());

    // The next renewals notice this.
    for order in 1..=3 {
        assert!(nodes[0].del(&key_of(order)));
    }

    assert_eq!(clients.map(|it| Reply::read(it).status), [503; 3]);
    let is_loss = |line: &String| line.contains("redlock_driver");
    let lines = std::iter::repeat_with(|| log.next("lost"));
    let losses: String = lines.filter(is_loss).take(paths.len()).collect();
    assert!(paths.iter().all(|path| losses.contains(path)), "{losses}");
}
