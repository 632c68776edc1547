//! Starts processes of the service, and sends requests to them.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::{Child, Command};

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use rustix::process::{Pid, Signal, kill_process};

use crate::database;
use crate::log::Log;

/// Returns the resource of an order.
pub(crate) fn key_of(order: u64) -> String {
    format!("lock:{{orders}}:{order}")
}

/// Sends a request without a body to the server at this address.
pub(crate) fn send(address: &str, method_and_path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(HANG_LIMIT)).unwrap();
    let head =
        format!("{method_and_path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

/// Disconnects a client, and waits until axum has dropped its handler.
pub(crate) fn hang_up(mut client: TcpStream) {
    client.shutdown(Shutdown::Write).unwrap();
    // The connection ends without a reply when axum drops the handler.
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
}

/// A process of the service, on a port that the system chooses. It is killed when this is dropped.
pub(crate) struct Service {
    process: Child,
    pub(crate) address: String,
}

impl Service {
    /// Starts a process, and waits until it listens.
    #[track_caller]
    pub(crate) fn start(redis_urls: &str, log: &Log) -> Self {
        Self::start_program(env!("CARGO_BIN_EXE_example-service"), redis_urls, log)
    }

    #[track_caller]
    pub(crate) fn start_program(program: &str, redis_urls: &str, log: &Log) -> Self {
        Self::start_command(Command::new(program), redis_urls, log)
    }

    #[track_caller]
    pub(crate) fn start_command(mut command: Command, redis_urls: &str, log: &Log) -> Self {
        command
            .env("REDLOCK_NODES", redis_urls)
            .env("LISTEN", "127.0.0.1:0")
            .env_remove("RUST_LOG");
        command.env("DATABASE_URL", database::url());
        let process = command.stdout(log.output()).spawn().unwrap();
        let line = log.next("listening on http://");
        let (_, address) = line.rsplit_once('/').unwrap();
        Self {
            process,
            address: address.to_owned(),
        }
    }

    pub(crate) fn ship(&self, order: u64) -> Reply {
        self.request(&format!("POST /orders/{order}/ship"))
    }

    /// Returns the value of a metric.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let metrics = self.request("GET /metrics").body;
        let value = metrics
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect(name).parse().unwrap()
    }

    /// Sends a request without a body, and waits for the reply.
    pub(crate) fn request(&self, method_and_path: &str) -> Reply {
        Reply::read(self.send(method_and_path))
    }

    /// Sends a request without a body.
    pub(crate) fn send(&self, method_and_path: &str) -> TcpStream {
        send(&self.address, method_and_path)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.process.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Sends a signal that stops the service, and waits until it accepts no new requests.
    #[track_caller]
    pub(crate) fn begin_stop(&self, signal: Signal) {
        self.signal(signal);
        wait_until("no new requests", HANG_LIMIT, || {
            TcpStream::connect(&self.address).is_err()
        });
    }

    /// Waits until the process has ended by itself, without a failure.
    #[track_caller]
    pub(crate) fn finish(mut self) {
        let mut status = None;
        wait_until("the service has ended", HANG_LIMIT, || {
            status = self.process.try_wait().unwrap();
            status.is_some()
        });
        assert!(status.unwrap().success(), "{status:?}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Fails if the process has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Reply {
    pub(crate) fn read(mut stream: TcpStream) -> Self {
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        let (head, body) = reply
            .split_once("\r\n\r\n")
            .expect("the end of the headers");
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .expect("a status");
        Self {
            status,
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    /// Returns the value of a header, whose name is in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}
