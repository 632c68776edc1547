//! A relay that makes a real server reply like a service.

use std::io::{BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread;
use std::time::Duration;

use super::description::Service;
use crate::harness::fake::refusal::Refusal;
use crate::harness::fake::resp::{bulk, bulk_bytes, read_reply, read_request, text_of};
use crate::harness::util::ports::listener;

/// A relay in front of a real server, which replies as a [`Service`] does.
///
/// The threads of a connection end when the client closes it; the listening thread ends with the process.
#[derive(Debug)]
pub struct ServiceRelay {
    address: String,
}

/// A change to the server's reply to one command.
enum Edit {
    Keep,
    /// Sends this reply instead.
    Replace(String),
    /// Changes the reply to `INFO`.
    Info,
    /// Changes the reply to `ROLE`.
    Role,
    /// Sends the status `OK` as a bulk string.
    StatusAsText,
    /// Closes the connection.
    Close,
}

impl ServiceRelay {
    /// The address for clients: `127.0.0.1:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The same as a URL.
    pub fn url(&self) -> String {
        format!("redis://{}/", self.address)
    }
}

impl Service {
    /// Starts a relay in front of the server at `target`, which is `host:port`.
    pub fn start(&'static self, target: &str) -> ServiceRelay {
        let (listener, port) = listener();
        let target = target.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let target = target.clone();
                thread::spawn(move || self.serve(&client, &target));
            }
        });
        ServiceRelay {
            address: format!("127.0.0.1:{port}"),
        }
    }

    /// Serves one connection until it ends.
    fn serve(&self, client: &TcpStream, target: &str) -> Option<()> {
        let server = TcpStream::connect(target).ok()?;
        client.set_nodelay(true).ok()?;
        server.set_nodelay(true).ok()?;
        let server = Mutex::new(server);
        let (edits, pending) = mpsc::channel();
        thread::scope(|scope| {
            let server = &server;
            scope.spawn(move || {
                while self.relay_replies(server, client, &pending).is_some() && self.proxy {
                    if reconnect(server, client, &pending, target).is_none() {
                        break;
                    }
                }
                // Ends the other direction too.
                let _ = client.shutdown(Shutdown::Both);
            });
            self.relay_requests(client, server, edits);
            let _ = server.lock().unwrap().shutdown(Shutdown::Both);
        });
        Some(())
    }

    /// Passes commands on until the client closes the connection. A `PING` takes the place of a refused command, so
    /// that replies keep their order.
    fn relay_requests(
        &self,
        client: &TcpStream,
        server: &Mutex<TcpStream>,
        edits: Sender<Edit>,
    ) -> Option<()> {
        let mut requests = BufReader::new(client.try_clone().ok()?);
        loop {
            let mut words = read_request(&mut requests)?;
            let is_info = words.first()?.eq_ignore_ascii_case(b"INFO");
            let is_role = words.first()?.eq_ignore_ascii_case(b"ROLE");
            let refusal = self.refusal_of(&words);
            if refusal.is_some() {
                words = vec![b"PING".to_vec()];
            }
            let edit = match refusal {
                Some((name, Refusal::Error(text))) => {
                    Edit::Replace(format!("-{}\r\n", text.replace("{}", &name)))
                }
                Some((_, Refusal::Close)) => Edit::Close,
                None if is_info => Edit::Info,
                None if is_role => Edit::Role,
                None if self.status_as_text && words[0].starts_with(b"EVAL") => Edit::StatusAsText,
                None => Edit::Keep,
            };
            let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
            words.iter().for_each(|word| bytes.extend(bulk_bytes(word)));
            let mut server = server.lock().unwrap();
            edits.send(edit).ok()?;
            // The thread that reads the replies notices when the server has closed the connection.
            let _ = server.write_all(&bytes);
        }
    }

    /// Passes edited replies on until the server closes the connection. `None` when the client's connection must end
    /// too.
    fn relay_replies(
        &self,
        server: &Mutex<TcpStream>,
        mut client: &TcpStream,
        edits: &Receiver<Edit>,
    ) -> Option<()> {
        let mut replies = BufReader::new(server.lock().unwrap().try_clone().ok()?);
        while let Some(reply) = read_reply(&mut replies) {
            // A push message belongs to no command.
            let edit = if reply.starts_with(b">") {
                Edit::Keep
            } else {
                edits.recv().ok()?
            };
            match edit {
                Edit::StatusAsText if reply == b"+OK\r\n" => {
                    client.write_all(bulk("OK").as_bytes()).ok()?;
                }
                Edit::Info | Edit::Role if reply.starts_with(b"-") => {
                    client.write_all(&reply).ok()?;
                }
                Edit::Role => client.write_all(&self.replicas.edit_role(reply)).ok()?,
                Edit::Keep | Edit::StatusAsText => client.write_all(&reply).ok()?,
                Edit::Replace(other) => client.write_all(other.as_bytes()).ok()?,
                Edit::Info => client
                    .write_all(bulk(&self.edit_info(&text_of(&reply))).as_bytes())
                    .ok()?,
                Edit::Close => return None,
            }
        }
        Some(())
    }
}

/// Reconnects to a server that restarts, and replies with errors until then. `None` when the client has closed its
/// connection.
fn reconnect(
    server: &Mutex<TcpStream>,
    mut client: &TcpStream,
    edits: &Receiver<Edit>,
    target: &str,
) -> Option<()> {
    loop {
        let mut server = server.lock().unwrap();
        loop {
            match edits.try_recv() {
                Ok(_) => client.write_all(b"-ERR upstream failure\r\n").ok()?,
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return None,
            }
        }
        if let Ok(connection) = TcpStream::connect(target) {
            *server = connection;
            return Some(());
        }
        drop(server);
        thread::sleep(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use redis::Client;

    use super::*;
    use crate::harness::fake::service::description::Commands;
    use crate::harness::{own_servers, shared_primaries, wait_until};

    #[test]
    fn refused_commands_get_errors_and_the_server_replies_to_the_others() {
        static SERVICE: Service = Service {
            name: "refuses ECHO",
            refuses: &[(
                Commands::These(&["ECHO"]),
                Refusal::Error("ERR no '{}' here"),
            )],
            info: &["run_id", "role:another"],
            ..Service::REDIS
        };
        let relay = SERVICE.start(shared_primaries(1)[0].address());
        let mut connection = Client::open(relay.url()).unwrap().get_connection().unwrap();
        let mut pipeline = redis::pipe();
        pipeline
            .cmd("TIME")
            .cmd("ECHO")
            .arg("a")
            .cmd("INFO")
            .ignore_errors();
        let replies: Vec<redis::RedisResult<redis::Value>> =
            pipeline.query(&mut connection).unwrap();
        let [time, echo, info] = &replies[..] else {
            panic!("{replies:?}")
        };
        assert_matches!(time, Ok(redis::Value::Array(_)));
        assert!(
            echo.as_ref()
                .unwrap_err()
                .to_string()
                .contains("no 'ECHO' here"),
            "{echo:?}"
        );
        let info: String = redis::from_redis_value(info.clone().unwrap()).unwrap();
        assert!(
            info.contains("role:another\r\n") && info.contains("uptime_in_seconds:"),
            "{info}"
        );
        assert!(!info.contains("run_id:"), "{info}");
    }

    #[test]
    fn refused_commands_can_close_the_connection() {
        static SERVICE: Service = Service {
            name: "closes connections",
            refuses: &[(Commands::AllBut(&["PING"]), Refusal::Close)],
            ..Service::REDIS
        };
        let relay = SERVICE.start(shared_primaries(1)[0].address());
        // Not with the `redis` crate, which sends `CLIENT` first.
        let mut connection = TcpStream::connect(relay.address()).unwrap();
        let mut ask = |name: &str| {
            connection
                .write_all(&[b"*1\r\n", &bulk_bytes(name.as_bytes())[..]].concat())
                .unwrap();
            read_reply(&mut BufReader::new(&connection))
        };
        assert_eq!(ask("PING").as_deref(), Some(&b"+PONG\r\n"[..]));
        assert_eq!(ask("INFO"), None);
    }

    #[test]
    fn proxy_keeps_its_clients_when_the_server_restarts() {
        static SERVICE: Service = Service {
            name: "a proxy",
            proxy: true,
            ..Service::REDIS
        };
        let Some(servers) = own_servers(1) else {
            return;
        };
        let relay = SERVICE.start(servers[0].address());
        let mut connection = TcpStream::connect(relay.address()).unwrap();
        let mut ask = || {
            connection
                .write_all(&[&b"*1\r\n"[..], &bulk_bytes(b"PING")].concat())
                .unwrap();
            String::from_utf8(read_reply(&mut BufReader::new(&connection)).unwrap()).unwrap()
        };
        assert_eq!(ask(), "+PONG\r\n");
        servers[0].kill();
        assert_eq!(ask(), "-ERR upstream failure\r\n");
        servers[0].restart();
        wait_until("the relay has reconnected", Duration::from_secs(10), || {
            ask() == "+PONG\r\n"
        });
    }
}
