//! The service's work on a thread, with a hang-up, a stop, a lost key and a panic.

use std::io::{self, Write as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::thread;

use redlock_tests::harness::own_servers;
use rustix::process::Signal;

use crate::log::Log;
use crate::service::{Reply, Service, hang_up, key_of};

const PRINT: &str = "POST /orders/7/labels";

#[test]
fn thread_keeps_its_order_through_a_hang_up_and_a_rolling_deploy() {
    let Some(nodes) = own_servers(1) else { return };
    for signal in [Signal::TERM, Signal::INT] {
        let log = Log::new();
        let (old, printer, client) = begin_printing(&nodes[0].url(), &log);

        hang_up(client);
        assert_eq!(old.request(PRINT).status, 409);

        let new = Service::start(&nodes[0].url(), &log);
        old.begin_stop(signal);
        assert_eq!(new.request(PRINT).status, 409);
        assert_eq!(new.ship(7).status, 409);

        unblock(printer);
        log.next("parcel=3");
        old.finish();
        assert_eq!(nodes[0].get(&key_of(7)), None);
        assert_eq!(new.request(PRINT).status, 200);
    }
}

#[test]
fn lost_key_fails_the_request_and_is_counted() {
    let Some(nodes) = own_servers(1) else { return };
    let log = Log::new();
    let (first, printer, client) = begin_printing(&nodes[0].url(), &log);

    nodes[0].del(&key_of(7));
    let second = Service::start(&nodes[0].url(), &log);
    assert_eq!(second.request(PRINT).status, 200);

    unblock(printer);
    assert_eq!(Reply::read(client).status, 503);
    assert!(
        first.metric("redlock_already_expired_total") + first.metric("redlock_lost_total") > 0.0
    );
}

#[test]
fn panic_fails_the_request_and_frees_the_order() {
    let Some(nodes) = own_servers(1) else { return };
    let (service, printer, client) = begin_printing(&nodes[0].url(), &Log::new());

    // `eprintln!` panics if it cannot write.
    drop(printer);
    assert_eq!(Reply::read(client).status, 503);
    assert_eq!(service.ship(7).status, 200);

    service.signal(Signal::TERM);
    service.finish();
}

/// Starts a service whose standard error is full, and a request whose thread blocks on that.
/// Returns the other end of standard error, and the client's connection.
fn begin_printing(url: &str, log: &Log) -> (Service, UnixStream, TcpStream) {
    let (printer, mut stderr) = UnixStream::pair().unwrap();
    stderr.set_nonblocking(true).unwrap();
    while stderr.write(b" ").is_ok() {}
    stderr.set_nonblocking(false).unwrap();

    let mut command = Command::new(env!("CARGO_BIN_EXE_example-service"));
    command.stderr(OwnedFd::from(stderr));
    let service = Service::start_command(command, url, log);
    let client = service.send(PRINT);
    log.next("parcel=1");
    (service, printer, client)
}

fn unblock(mut printer: UnixStream) {
    thread::spawn(move || io::copy(&mut printer, &mut io::sink()));
}
