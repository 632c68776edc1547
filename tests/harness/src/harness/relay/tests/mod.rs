//! Tests of [`Relay`], with a server that echoes lines.

use std::io::{ErrorKind, Read, Write};

mod echo;

use super::*;
use crate::harness::{HANG_LIMIT, own_servers, unused_address, wait_until};
use echo::{Client, Echo};

fn echo_and_relay() -> (Echo, Relay) {
    let echo = Echo::start();
    let relay = Relay::start(&*echo.address);
    (echo, relay)
}

#[test]
fn bytes_are_delivered_in_both_directions() {
    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    client.send("again");
    client.expect("again");
    assert_eq!(echo.received(), ["hello", "again"]);
    assert_eq!(relay.connections(), 1);
    assert_eq!(relay.url(), format!("redis://{}/", relay.address()));

    client.send("bye");
    client.expect_end();
}

#[test]
fn delay_of_replication_leaves_other_clients_alone() {
    let (_, relay) = echo_and_relay();
    let mut replica = Client::connect(&relay);
    replica.send("PSYNC");
    replica.expect("PSYNC");

    relay.delay_replication(10 * HANG_LIMIT);
    replica.send("stream");
    Client::connect_and_greet(&relay);
    replica.expect_silence();

    relay.delay_replication(Duration::ZERO);
    replica.expect("stream");
}

#[test]
fn only_the_named_client_is_cut_off() {
    let (echo, relay) = echo_and_relay();
    let mut open = Client::connect(&relay);
    open.send("I am far");
    open.expect("I am far");

    relay.cut_off("far");
    let mut new = Client::connect(&relay);
    for client in [&mut open, &mut new] {
        client.send("I am far");
        client.expect_silence();
    }

    Client::connect_and_greet(&relay);
    assert_eq!(echo.received(), ["I am far", "hello"]);
}

#[test]
fn much_data_keeps_its_order() {
    let (_, relay) = echo_and_relay();
    let mut client = Client::connect(&relay);
    let mut sender = client.0.try_clone().unwrap();
    let text = |round: u32| format!("{round:_>10000}");
    thread::scope(|scope| {
        scope
            .spawn(move || (0..500).for_each(|round| writeln!(sender, "{}", text(round)).unwrap()));
        (0..500).for_each(|round| client.expect(&text(round)));
    });
}

#[test]
fn held_requests_are_delivered_in_order() {
    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);

    relay.hold_requests(true);
    client.send("one");
    client.send("two");
    client.expect_silence();
    assert_eq!(echo.received(), ["hello"]);

    relay.hold_requests(false);
    client.expect("one");
    client.expect("two");
    assert_eq!(echo.received(), ["hello", "one", "two"]);
}

#[test]
fn held_requests_are_delivered_after_their_client_has_closed() {
    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    // With an unread reply, the close becomes a reset, which discards unread bytes.
    client.send("unread");
    echo.wait_for_lines(&["hello", "unread"]);

    relay.hold_requests(true);
    client.send("late");
    // The reset would otherwise overtake the line.
    wait_until("the line is at the relay", HANG_LIMIT, || {
        relay.is_holding()
    });
    drop(client);
    let mut other = Client::connect(&relay);
    other.send("later");
    assert_eq!(echo.received(), ["hello", "unread"]);

    relay.hold_requests(false);
    other.expect("later");
    wait_until("both lines arrive", HANG_LIMIT, || {
        echo.received().len() == 4
    });
    assert!(echo.received().contains(&"late".to_owned()));
    wait_until("one is left", HANG_LIMIT, || {
        relay.shared.lock().open_count() == 1
    });
    other.send("on");
    other.expect("on");
}

#[test]
fn held_replies_are_delivered_in_order() {
    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);

    relay.hold_replies(true);
    client.send("one");
    client.send("bye");
    echo.wait_for_lines(&["hello", "one", "bye"]);
    client.expect_silence();

    relay.hold_replies(false);
    client.expect("one");
    client.expect_end();
}

#[test]
fn dropped_replies_affect_only_their_connection() {
    let (echo, relay) = echo_and_relay();
    let mut affected = Client::connect_and_greet(&relay);
    let mut other = Client::connect_and_greet(&relay);

    relay.hold_replies(true);
    affected.send("lost");
    echo.wait_for_lines(&["hello", "hello", "lost"]);
    wait_until("the reply is at the relay", HANG_LIMIT, || {
        relay.is_holding()
    });
    relay.drop_replies(true);
    relay.hold_replies(false);
    affected.expect_silence();
    relay.drop_replies(false);

    affected.send("executed");
    echo.wait_for_lines(&["hello", "hello", "lost", "executed"]);
    affected.expect_silence();
    other.send("fine");
    other.expect("fine");
    affected.send("bye");
    affected.expect_end();
}

#[test]
fn held_replies_are_dropped_too() {
    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    relay.hold_replies(true);
    client.send("lost");
    echo.wait_for_lines(&["hello", "lost"]);
    wait_until("the reply is at the relay", HANG_LIMIT, || {
        relay.is_holding()
    });

    relay.drop_replies(true);
    relay.drop_replies(false);
    relay.hold_replies(false);
    client.expect_silence();
}

#[test]
fn requests_and_replies_can_be_delayed() {
    let (_echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    let delay = Duration::from_millis(100);

    relay.delay_requests(delay);
    let watch = Stopwatch::start();
    client.send("one");
    client.expect("one");
    assert!(watch.elapsed() >= delay, "{:?}", watch.elapsed());

    relay.delay_requests(Duration::ZERO);
    relay.delay_replies(delay);
    let watch = Stopwatch::start();
    // If the delays added up, these would take two minutes.
    let many = HANG_LIMIT.as_millis() / delay.as_millis() * 2;
    (0..many).for_each(|_| client.send("more"));
    client.expect("more");
    assert!(watch.elapsed() >= delay, "{:?}", watch.elapsed());
    (1..many).for_each(|_| client.expect("more"));
    assert!(
        watch.elapsed() < HANG_LIMIT,
        "delays do not add up: {:?}",
        watch.elapsed()
    );
}

#[test]
fn waiting_requests_are_delivered_when_the_delay_ends() {
    let (_, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    relay.delay_requests(Duration::from_secs(3600));
    client.send("one");
    client.expect_silence();
    relay.delay_requests(Duration::ZERO);
    client.expect("one");
}

#[test]
fn refused_connections_are_closed_at_once() {
    let (_, relay) = echo_and_relay();
    let mut old = Client::connect_and_greet(&relay);
    relay.refuse(true);
    Client::connect(&relay).expect_end();
    old.send("still here");
    old.expect("still here");
    relay.refuse(false);
    Client::connect_and_greet(&relay);
    assert_eq!(relay.connections(), 3);
}

#[test]
fn new_connections_in_the_black_hole_get_no_reply() {
    let (echo, relay) = echo_and_relay();
    relay.black_hole_new(true);
    let mut silent = Client::connect(&relay);
    wait_until("it is accepted", HANG_LIMIT, || relay.connections() == 1);
    silent.send("lost");
    silent.expect_silence();
    relay.black_hole_new(false);
    silent.send("lost too");
    silent.expect_silence();

    drop(Client::connect_and_greet(&relay));
    assert_eq!(echo.received(), ["hello"]);
    assert_eq!(relay.connections(), 2);
    drop(silent);
    wait_until("none is left", HANG_LIMIT, || {
        relay.shared.lock().open_count() == 0
    });
}

#[test]
fn existing_connections_in_the_black_hole_carry_nothing() {
    let (echo, relay) = echo_and_relay();
    let mut dead = Client::connect_and_greet(&relay);
    relay.hold_replies(true);
    dead.send("on its way back");
    echo.wait_for_lines(&["hello", "on its way back"]);

    relay.black_hole_existing();
    relay.hold_replies(false);
    dead.send("lost");
    dead.expect_silence();
    Client::connect_and_greet(&relay);
    assert_eq!(echo.received(), ["hello", "on its way back", "hello"]);

    relay.reset_all();
    dead.expect_end();
}

#[test]
fn reset_closes_connections_and_discards_held_requests() {
    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    relay.hold_requests(true);
    client.send("lost");
    client.expect_silence();

    relay.reset_all();
    client.expect_end();
    relay.hold_requests(false);
    Client::connect_and_greet(&relay);
    assert_eq!(echo.received(), ["hello", "hello"]);
}

#[test]
fn reply_can_be_cut_by_a_reset() {
    let (_echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    relay.cut_replies_after(3, Cut::Reset);
    let mut later = Client::connect_and_greet(&relay);
    client.send("hello");
    let mut bytes = Vec::new();
    let error = client.0.read_to_end(&mut bytes).unwrap_err();
    assert_eq!(
        (&bytes[..], error.kind()),
        (&b"hel"[..], ErrorKind::ConnectionReset)
    );
    later.send("goes on");
    later.expect("goes on");
}

#[test]
fn one_direction_can_be_silenced() {
    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    relay.cut_replies_after(0, Cut::Silence);
    client.send("heard");
    echo.wait_for_lines(&["hello", "heard"]);
    client.expect_silence();

    let (echo, relay) = echo_and_relay();
    let mut client = Client::connect_and_greet(&relay);
    relay.cut_requests_after(0, Cut::Silence);
    client.send("unheard");
    client.expect_silence();
    echo.wait_for_lines(&["hello"]);
}

#[test]
fn connections_end_if_the_server_is_down() {
    let relay = Relay::start(unused_address());
    Client::connect(&relay).expect_end();
    assert_eq!(relay.connections(), 1);
}

#[test]
fn relay_can_be_dropped_while_clients_connect() {
    let echo = Echo::start();
    for _ in 0..50 {
        let relay = Relay::start(&*echo.address);
        let address = relay.address().to_owned();
        let clients = thread::spawn(move || {
            (0..5)
                .filter_map(|_| TcpStream::connect(&address).ok())
                .collect::<Vec<_>>()
        });
        drop(relay);
        drop(clients.join().unwrap());
    }
}

#[test]
fn dropped_relay_closes_all_connections() {
    let (_, relay) = echo_and_relay();
    let mut open = Client::connect_and_greet(&relay);
    relay.black_hole_new(true);
    let mut silent = Client::connect(&relay);
    relay.hold_requests(true);
    open.send("held");
    wait_until("both are accepted", HANG_LIMIT, || relay.connections() == 2);
    let address = relay.address().to_owned();

    drop(relay);
    open.expect_end();
    silent.expect_end();
    // A child that another test is starting has a copy of the listener for a moment.
    wait_until("the port is closed", HANG_LIMIT, || {
        TcpStream::connect(&address).is_err()
    });
}

#[test]
fn target_of_new_connections_can_change() {
    let (first, second) = (Echo::start(), Echo::start());
    let relay = Relay::start(first.address.as_str());
    let mut old = Client::connect_and_greet(&relay);
    let before = first.received().len();
    relay.set_target(second.address.as_str());
    Client::connect_and_greet(&relay);
    old.send("old");
    wait_until("the old connection stays where it is", HANG_LIMIT, || {
        first.received().len() > before
    });
    assert!(!second.received().is_empty());
}

#[test]
fn held_command_reaches_a_real_server() {
    let Some(nodes) = own_servers(1) else { return };
    let relay = Relay::start(nodes[0].address());
    let mut connection = redis::Client::open(relay.url())
        .unwrap()
        .get_connection()
        .unwrap();
    connection
        .set_read_timeout(Some(Duration::from_millis(60)))
        .unwrap();

    relay.hold_requests(true);
    let error = redis::cmd("SET")
        .arg("key")
        .arg("late")
        .exec(&mut connection)
        .unwrap_err();
    assert!(error.is_timeout(), "{error}");
    drop(connection);
    assert_eq!(nodes[0].get("key"), None);

    relay.hold_requests(false);
    wait_until("the command is executed", HANG_LIMIT, || {
        nodes[0].get("key").as_deref() == Some("late")
    });
}
