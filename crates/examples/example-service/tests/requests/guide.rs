//! What the chapter of the guide prints and says, with a real PostgreSQL.

use std::process::Command;
use std::thread;

use redlock_tests::harness::{HANG_LIMIT, Relay, Server, may_own_servers, own_servers, wait_until};
use redlock_tests::manual::{assert_output, code_blocks, commands, locker};
use rustix::process::Signal;

use crate::database::{Blocker, query};
use crate::log::Log;
use crate::service::{Service, hang_up, key_of};

const PAGE: &str = include_str!("../../../../../docs/recipes/http-service.md");

fn column(name: &str, order: u64) -> String {
    query(&format!("SELECT {name} FROM orders WHERE id = {order}")).remove(0)
}

#[test]
fn printed_code_is_that_of_the_service() {
    let sources = [
        include_str!("../../minimal.rs"),
        include_str!("../../schema.sql"),
        include_str!("../../src/body.rs"),
        include_str!("../../src/checkout.rs"),
        include_str!("../../src/health.rs"),
        include_str!("../../src/main.rs"),
        include_str!("../../src/orders.rs"),
        include_str!("../../src/payments.rs"),
    ];
    let unindented = |code: &str| {
        code.lines()
            .map(str::trim_start)
            .collect::<Vec<_>>()
            .join("\n")
    };
    let sources = unindented(&sources.concat());
    let mut blocks = code_blocks(PAGE).filter(|(language, _)| ["rust", "sql"].contains(language));
    let (_, advisory_lock) = blocks.next().unwrap();
    assert_eq!(query(advisory_lock).len(), 1);
    assert_eq!(column("state", 42), "shipped");
    assert!(
        blocks
            .inspect(|(_, code)| assert!(sources.contains(&unindented(code)), "{code}"))
            .count()
            > 0
    );
}

#[test]
fn service_listens_for_signals_as_the_linked_listing_does() {
    let leader = include_str!("../../../../../docs/recipes/leader.md");
    let mut listings = code_blocks(leader);
    let body = listings.find_map(|(_, code)| Some(code.split_once("fn stop_on_signal")?.1));

    assert!(include_str!("../../src/main.rs").contains(body.unwrap()));
}

#[test]
fn requests_print_what_the_chapter_shows_with_the_documented_user() {
    if !may_own_servers() {
        return;
    }
    let (server, log) = (
        Server::builder()
            .direct()
            .config(&locker("right", &[]))
            .start(),
        Log::new(),
    );
    let url = format!("redis://locker:right@{}", server.address());
    let run = |service: &Service, (line, printed): (&str, &str)| {
        let line = line.replace("127.0.0.1:3000", &service.address);
        let output = Command::new("sh")
            .args(["-c", &line])
            .env("no_proxy", "*")
            .output()
            .unwrap();
        assert_output(printed, &String::from_utf8(output.stdout).unwrap());
    };
    let [first, second, with_database, health] = commands(PAGE);

    let minimal = Service::start_program(env!("CARGO_BIN_EXE_minimal-service"), &url, &log);
    run(&minimal, first);
    server.set(&key_of(1), "another request");
    run(&minimal, second);
    server.del(&key_of(1));

    let service = Service::start(&url, &log);
    run(&service, with_database);
    run(&service, health);
}

#[test]
fn first_program_keeps_its_order_through_a_hang_up() {
    let Some(nodes) = own_servers(1) else { return };
    let program = env!("CARGO_BIN_EXE_minimal-service");
    let service = Service::start_program(program, &nodes[0].url(), &Log::new());
    let hang_up_and_ask_again = |order| {
        let client = service.send(&format!("POST /orders/{order}/ship"));
        wait_until("the order is locked", HANG_LIMIT, || {
            nodes[0].get(&key_of(order)).is_some()
        });
        hang_up(client);
        service.ship(order).status
    };

    // On a slow machine, the work may be over before the second request.
    assert!((1..5).any(|order| hang_up_and_ask_again(order) == 409));
}

#[test]
fn slow_statement_keeps_its_order_through_a_hang_up_and_a_stop() {
    let Some(nodes) = own_servers(1) else { return };
    let log = Log::new();
    let [first, second] = [(); 2].map(|()| Service::start(&nodes[0].url(), &log));
    let slow = Blocker::start("TRIGGER slow BEFORE UPDATE OF state ON orders");

    let client = first.send("POST /orders/7/ship");
    log.next("packing");
    slow.wait_for(1);
    hang_up(client);
    assert_eq!(second.ship(7).status, 409);

    first.begin_stop(Signal::TERM);
    assert_eq!(second.ship(7).status, 409);

    drop(slow);
    first.finish();
    assert_eq!(column("state", 7), "shipped");
    assert_eq!(second.ship(7).status, 200);
    assert!(!log.so_far().contains("packing"));
}

#[test]
fn database_refuses_a_paused_holder() {
    let Some(nodes) = own_servers(1) else { return };
    let log = Log::new();
    let relay = Relay::start(nodes[0].address());
    let paused = Service::start(&relay.url(), &log);
    let other = Service::start(&nodes[0].url(), &log);
    let overtake = |order| {
        thread::scope(|scope| {
            let late = scope.spawn(|| paused.ship(order));
            wait_until("it has begun", HANG_LIMIT, || column("fence", order) != "0");
            paused.signal(Signal::STOP);

            // The lease is still valid by the clock of the holder, and no key check gets its reply.
            // So only the database can stop it.
            relay.hold_replies(true);
            nodes[0].del(&key_of(order));
            assert_eq!(other.ship(order).status, 200);

            paused.signal(Signal::CONT);
            let status = late.join().unwrap().status;
            relay.hold_replies(false);
            status
        })
    };
    // On a slow machine, an order may be shipped before the signal is sent.
    assert_eq!(
        (1..10).map(overtake).find(|&status| status != 200),
        Some(503)
    );
    log.next("the database has seen a later holder");
}

#[test]
fn orders_share_their_counter_and_tokens_grow_after_a_loss_of_data() {
    let Some(nodes) = own_servers(1) else { return };
    let log = Log::new();
    let service = &Service::start(&nodes[0].url(), &log);
    thread::scope(|scope| {
        for order in 1..=20 {
            scope.spawn(move || assert_eq!(service.ship(order).status, 200));
        }
    });
    assert_eq!(service.ship(100).status, 404);
    assert_eq!(
        nodes[0].keys_matching("lock:{orders}:*"),
        ["lock:{orders}:fence"]
    );

    let fence = || column("fence", 17).parse::<i64>().unwrap();
    let before = fence();
    nodes[0].restart();
    wait_until("it is repeated", HANG_LIMIT, || {
        service.ship(17).status == 200
    });
    assert!(fence() > before);
    assert_eq!(log.so_far().matches("packing").count(), 20);
}

#[test]
fn failed_statement_frees_the_order_for_the_next_request() {
    let Some(nodes) = own_servers(1) else { return };
    let log = Log::new();
    let service = Service::start(&nodes[0].url(), &log);
    query("ALTER TABLE orders ADD CONSTRAINT broken CHECK (state = 'paid')");
    assert_eq!(
        (service.ship(42).status, nodes[0].get(&key_of(42))),
        (503, None)
    );
    assert!(log.next("not shipped").contains("broken"));
    query("ALTER TABLE orders DROP CONSTRAINT broken");
    assert_eq!(
        (service.ship(42).status, column("state", 42).as_str()),
        (200, "shipped")
    );
}

#[test]
fn wrong_password_is_named_and_ships_nothing() {
    if !may_own_servers() {
        return;
    }
    let (server, log) = (
        Server::builder().direct().password("right").start(),
        Log::new(),
    );
    let service = Service::start(&format!("redis://:wrong@{}", server.address()), &log);
    assert_eq!(
        (service.ship(42).status, column("fence", 42).as_str()),
        (503, "0")
    );
    let reply = service.request("GET /health");
    assert!(
        reply.status == 503 && reply.body.contains("authentication failed"),
        "{reply:?}"
    );
}
