//! A server that sends malformed replies, and records them.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use redlock_tests::harness::{FakeReply, FakeServer, Random};

use super::mutate::mutate;
use super::reply::SentReply;

/// Sends random malformed replies. The same seed and the same commands give the same replies.
pub(crate) struct MalformedServer {
    server: FakeServer,
    record: Arc<Mutex<Record>>,
}

#[derive(Default)]
struct Record {
    compares: bool,
    replies: usize,
    /// Connections that have got a reply.
    greeted: BTreeSet<usize>,
    /// Connections on which a reply is incomplete. They get no more bytes, which might complete it.
    incomplete: BTreeSet<usize>,
    /// Tokens whose delete has got a reply.
    deleted: BTreeSet<String>,
    /// The replies by token.
    grants: BTreeMap<String, SentReply>,
    extensions: BTreeMap<String, SentReply>,
}

impl MalformedServer {
    /// With `compares` the server has the compare commands and refuses scripts with one key; otherwise it is the other
    /// way round.
    pub(crate) fn start(seed: u64, compares: bool) -> Self {
        let record = Arc::new(Mutex::new(Record {
            compares,
            ..Record::default()
        }));
        let (kept, mut random) = (Arc::clone(&record), Random::new(seed));
        let server = FakeServer::with_handler(move |connection, words| {
            kept.lock().unwrap().reply(connection, words, &mut random)
        });
        Self { server, record }
    }

    pub(crate) fn url(&self) -> String {
        self.server.url()
    }

    /// The number of replies so far, malformed ones and valid ones.
    pub(crate) fn replies(&self) -> usize {
        self.record.lock().unwrap().replies
    }

    /// The reply to the acquire with this token.
    pub(crate) fn grant_of(&self, token: &str) -> Option<SentReply> {
        self.record.lock().unwrap().grants.get(token).cloned()
    }

    /// The reply to the last extension with this token.
    pub(crate) fn extension_of(&self, token: &str) -> Option<SentReply> {
        self.record.lock().unwrap().extensions.get(token).cloned()
    }
}

impl Record {
    fn reply(&mut self, connection: usize, words: &[Vec<u8>], random: &mut Random) -> FakeReply {
        // An acquire has the ttl of the test's settings, and an extension another one.
        let has_ttl = |millis: &[u8]| words.iter().any(|word| word == millis);
        let (acquires, extends) = (has_ttl(b"10000"), has_ttl(b"60000"));
        if self.greeted.insert(connection) {
            // Without any valid reply the connection would count as failed, and the client would wait before the next
            // one. This error says nothing about the commands that the server supports.
            return FakeReply::Bytes(b"-LOADING not yet\r\n".to_vec());
        }
        if self.incomplete.contains(&connection) {
            return FakeReply::Bytes(Vec::new());
        }
        let is_compare_command = words[0] == b"DELIFEQ"
            || words[0] == b"DELEX"
            || words.iter().any(|word| word == b"IFEQ");
        let is_script_with_one_key =
            words[0].starts_with(b"EVAL") && words.get(2).is_some_and(|keys| keys == b"1");
        let is_refused = if self.compares {
            is_script_with_one_key
        } else {
            is_compare_command
        };
        if is_refused {
            let refusal: &[u8] = match &words[0][..] {
                b"SET" => b"-ERR syntax error\r\n",
                b"DELIFEQ" | b"DELEX" => b"-ERR unknown command\r\n",
                _ => b"-NOPERM no scripts\r\n",
            };
            return FakeReply::Bytes(refusal.to_vec());
        }
        if words.len() == 1 {
            // The client only asks whether the command exists.
            return FakeReply::Bytes(b"-ERR wrong number of arguments\r\n".to_vec());
        }
        if words[0].starts_with(b"EVAL") && !matches!(&words[2][..], b"1" | b"2") {
            return FakeReply::Bytes(b"-NOPERM no joined deletes\r\n".to_vec());
        }
        let token = words
            .iter()
            .find(|word| word.len() == 40 && *word != &words[1]);
        let token = String::from_utf8(token.unwrap().clone()).unwrap();
        // The client repeats a delete until its reply is valid. Only the first reply is malformed, because the repeated
        // deletes of all leases would otherwise break each new connection.
        if !acquires && !extends && !self.deleted.insert(token.clone()) {
            return FakeReply::Bytes(b":0\r\n".to_vec());
        }
        self.replies += 1;
        let right: &[u8] = match words.get(2) {
            Some(keys) if keys == b"2" => b"$2\r\n42\r\n",
            _ if acquires || words[0] == b"SET" => b"+OK\r\n",
            _ => b":1\r\n",
        };
        let bytes = mutate(right, random);
        let reply = SentReply {
            bytes: bytes.clone(),
        };
        if acquires {
            self.grants.insert(token, reply);
        } else if extends {
            self.extensions.insert(token, reply);
        }
        // More or less than one reply must not be taken for the reply to the next command. So most connections are
        // closed, and on the others nothing more is sent.
        if bytes == right {
            return FakeReply::Bytes(bytes);
        }
        if random.below(8) > 0 {
            return FakeReply::BytesThenClose(bytes);
        }
        self.incomplete.insert(connection);
        FakeReply::Bytes(bytes)
    }
}

/// Formats bytes for a message.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    format!("{:?}", bytes.escape_ascii().to_string())
}
