//! Records the commands that a server executes.

use std::thread::{self, JoinHandle};

use redis::cmd;

use crate::harness::primary::Primary;

/// A connection in the mode `MONITOR`.
#[derive(Debug)]
pub struct Monitor {
    server: Primary,
    reading: JoinHandle<Vec<Vec<String>>>,
}

impl Monitor {
    /// Begins to record.
    pub fn start(server: &Primary) -> Self {
        let mut connection = server.connection();
        cmd("MONITOR").exec(&mut connection).unwrap();
        connection.set_read_timeout(None).unwrap();

        let reading = thread::spawn(move || {
            let mut commands = Vec::new();
            while let Ok(reply) = connection.recv_response() {
                let line: String = redis::from_redis_value(reply).unwrap();
                if line.contains(END) {
                    break;
                }
                commands.push(words_of(&line));
            }
            commands
        });

        Self {
            server: server.clone(),
            reading,
        }
    }

    /// Returns the words of all commands so far, also of those within scripts. Names are in capitals.
    pub fn finish(self) -> Vec<Vec<String>> {
        self.server.ask::<()>(cmd("ECHO").arg(END));
        self.reading.join().unwrap()
    }
}

/// Splits `1700000000.000000 [0 lua] "set" "key" "value"` into the words of the command.
fn words_of(line: &str) -> Vec<String> {
    let (_, quoted) = line.split_once("] ").expect("a line of MONITOR");
    let inner = &quoted[1..quoted.len() - 1];

    let mut words: Vec<_> = inner.split("\" \"").map(str::to_owned).collect();
    words[0].make_ascii_uppercase();
    words
}

const END: &str = "the end of the recording";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::own_servers;

    #[test]
    fn commands_of_clients_and_of_scripts_are_recorded() {
        let Some(servers) = own_servers(1) else {
            return;
        };
        crate::needs!(Administration);
        let monitor = Monitor::start(&servers[0]);

        servers[0].set("key", "two words");
        let script = "redis.call('del', KEYS[1])";
        servers[0].ask::<()>(cmd("EVAL").arg(script).arg(1).arg("key"));

        let mut commands = monitor.finish();
        commands.retain(|words| words.get(1).is_some_and(|it| it == "key"));
        assert_eq!(
            commands,
            [&["SET", "key", "two words"][..], &["DEL", "key"]]
        );
    }
}
