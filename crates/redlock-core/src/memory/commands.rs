//! Executes the intents as Redis 7 does, in the order of the steps in the scripts.

use core::ops::Deref;

use super::script::{MemoryScript, ModelCall};
use super::server::Server;
use crate::command::{Intent, Reply, ServerError};
use crate::config::Ttl;
use crate::holder::StoredValue;
use crate::token::Token;

impl Server<'_> {
    /// Executes a command as Redis would. A special `script` takes the place of the usual command
    /// for `intent`, and the resources in the extras take the place of `key`.
    pub(super) fn execute(mut self, key: &str, intent: &Intent, script: &MemoryScript) -> Reply {
        let reply = match (script, &self.extras.resources) {
            (MemoryScript::Model(model, arguments), _) => model(&mut ModelCall {
                key,
                arguments,
                server: self,
            }),
            (_, Some(resources)) => self.run(resources, intent, script),
            (_, None) => self.run(&[key], intent, script),
        };
        reply.unwrap_or_else(Reply::Error)
    }

    /// Runs the script of a lease on these keys.
    fn run(
        &mut self,
        keys: &[impl Deref<Target = str>],
        intent: &Intent,
        script: &MemoryScript,
    ) -> Result<Reply, ServerError> {
        let is_single = self.extras.resources.is_none();
        match (script, intent, keys) {
            (MemoryScript::Override(overridden), ..) => {
                self.execute_override(keys, intent, *overridden)
            }
            (MemoryScript::Replace(number, replaced), ..) => {
                self.restore(keys, intent, *number, replaced)
            }
            (MemoryScript::DelayedRelease(value), Intent::CompareAndPexpire { token, ttl }, _) => {
                self.delayed_release(keys, *token, *ttl, *value)
            }

            // The acquires of a single key have replies of their own.
            (_, Intent::SetNxPx { token, ttl }, [key]) if is_single => {
                self.set_nx_px(key, *token, *ttl)
            }
            (_, Intent::FencedAcquire { fence, token, ttl }, [key]) if is_single => {
                self.fenced_acquire(key, fence, *token, *ttl)
            }

            _ => self.execute_on_all(keys, intent),
        }
    }

    /// Runs a plain write command. A read-only server refuses it without reading the key.
    fn set_nx_px(&mut self, key: &str, token: Token, ttl: Ttl) -> Result<Reply, ServerError> {
        self.check_writable()?;
        if self.value(key).is_some() {
            return Ok(Reply::Nil);
        }
        self.psetex(key, token, ttl)?;
        Ok(Reply::Ok)
    }

    /// Runs [`DELAYED_RELEASE`](crate::script::DELAYED_RELEASE): each key with `token` gets
    /// `replacement` and `ttl`. Replies 1 if all keys then have the replacement, so a repetition
    /// succeeds too.
    fn delayed_release(
        &mut self,
        keys: &[impl Deref<Target = str>],
        token: Token,
        ttl: Ttl,
        replacement: Token,
    ) -> Result<Reply, ServerError> {
        let replacement = StoredValue::released(replacement, self.holder);
        let mut all = true;
        for key in keys {
            if self.holds(key, token) {
                self.store(key, &replacement, ttl)?;
            }
            all &= self.value(key) == Some(replacement.as_str());
        }
        Ok(Reply::Int(i64::from(all)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, CommandExtras, DelayedRelease};
    use crate::id::{CommandId, NodeId};
    use crate::memory::{MemoryNode, Pttl};
    use crate::time::Instant;
    use core::time::Duration;

    const OURS: Token = Token::from_bytes([1; Token::LEN]);
    const THEIRS: Token = Token::from_bytes([2; Token::LEN]);

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    fn ttl(millis: u64) -> Ttl {
        Ttl::from_millis(millis).unwrap()
    }

    fn set(token: Token) -> Intent {
        Intent::SetNxPx {
            token,
            ttl: ttl(100),
        }
    }

    fn fenced(token: Token) -> Intent {
        Intent::FencedAcquire {
            fence: "fence".into(),
            token,
            ttl: ttl(100),
        }
    }

    fn delete(token: Token) -> Intent {
        Intent::CompareAndDelete { token }
    }

    fn pexpire(token: Token) -> Intent {
        Intent::CompareAndPexpire {
            token,
            ttl: ttl(500),
        }
    }

    fn text(text: &str) -> Reply {
        Reply::Text(text.as_bytes().into())
    }

    fn error(code: &str, message: &str) -> Reply {
        Reply::Error(ServerError::new(code, message))
    }

    #[test]
    fn reply_and_value_for_each_key_and_intent() {
        let yes = Reply::Int(1);
        let no = Reply::Int(0);
        // The value of the key (`None`: no key), the intent, the reply, and the value afterwards.
        let ours = OURS.to_hex();
        let theirs = THEIRS.to_hex();
        let ours = Some(ours.as_str());
        let theirs = Some(theirs.as_str());
        let odd = Some("set by hand");
        let table = [
            (None, set(OURS), Reply::Ok, ours),
            (ours, set(OURS), Reply::Nil, ours),
            (theirs, set(OURS), Reply::Nil, theirs),
            (odd, set(OURS), Reply::Nil, odd),
            (None, fenced(OURS), text("1"), ours),
            (ours, fenced(OURS), no.clone(), ours),
            (theirs, fenced(OURS), no.clone(), theirs),
            (odd, fenced(OURS), no.clone(), odd),
            (None, delete(OURS), no.clone(), None),
            (ours, delete(OURS), yes.clone(), None),
            (theirs, delete(OURS), no.clone(), theirs),
            (odd, delete(OURS), no.clone(), odd),
            (None, pexpire(OURS), no.clone(), None),
            (ours, pexpire(OURS), yes, ours),
            (theirs, pexpire(OURS), no.clone(), theirs),
            (odd, pexpire(OURS), no, odd),
        ];
        for (before, intent, reply, after) in table {
            let mut node = MemoryNode::new();
            if let Some(value) = before {
                node.set(at(0), "lock", value, None);
            }
            assert_eq!(
                node.execute(at(0), "lock", &intent),
                reply,
                "{before:?} {intent:?}"
            );
            assert_eq!(node.get(at(0), "lock"), after, "{before:?} {intent:?}");
        }
    }

    #[test]
    fn key_expires_exactly_after_its_ttl_or_extension() {
        let mut node = MemoryNode::new();
        node.execute(at(0), "lock", &set(OURS));
        assert_eq!(
            node.pttl(at(60), "lock"),
            Pttl::Expires(Duration::from_millis(40))
        );
        assert_eq!(node.execute(at(99), "lock", &set(THEIRS)), Reply::Nil);
        assert_eq!(node.execute(at(99), "lock", &pexpire(OURS)), Reply::Int(1));
        assert_eq!(
            node.pttl(at(99), "lock"),
            Pttl::Expires(Duration::from_millis(500))
        );
        assert_eq!(node.execute(at(599), "lock", &pexpire(OURS)), Reply::Int(0));
        assert_eq!(node.execute(at(599), "lock", &delete(OURS)), Reply::Int(0));
        assert_eq!(node.execute(at(599), "lock", &set(THEIRS)), Reply::Ok);
    }

    #[test]
    fn extension_can_shorten_the_ttl_or_add_one() {
        let mut node = MemoryNode::new();
        node.set(at(0), "lock", OURS.to_hex().as_str(), None);
        assert_eq!(node.pttl(at(0), "lock"), Pttl::NoExpiry);
        assert_eq!(node.execute(at(0), "lock", &pexpire(OURS)), Reply::Int(1));
        let shorter = Intent::CompareAndPexpire {
            token: OURS,
            ttl: ttl(5),
        };
        assert_eq!(node.execute(at(0), "lock", &shorter), Reply::Int(1));
        assert_eq!(node.get(at(5), "lock"), None);
    }

    #[test]
    fn later_commands_do_not_change_a_delayed_release() {
        let id = CommandId::new(0);
        let node = NodeId::new(0);
        let key = "lock".into();
        let command = Command {
            id,
            node,
            deadline: at(9),
            key,
            intent: pexpire(OURS),
        };
        let extras = CommandExtras::default();
        let release = DelayedRelease::new(OURS.replacement(), at(500));
        let mut node = MemoryNode::new();
        assert_eq!(
            node.execute_delayed_release(at(0), &command, &extras, release),
            Reply::Int(0)
        );
        node.execute(at(0), "lock", &set(OURS));
        node.submit_delayed_release(at(0), 1, &command, &extras, release)
            .unwrap();
        assert_eq!(node.poll(at(0)), Some((1, Ok(Reply::Int(1)))));
        assert_eq!(
            node.execute_delayed_release(at(100), &command, &extras, release),
            Reply::Int(1)
        );
        for late in [pexpire(OURS), delete(OURS)] {
            assert_eq!(node.execute(at(100), "lock", &late), Reply::Int(0));
        }
        assert_eq!(
            node.pttl(at(100), "lock"),
            Pttl::Expires(Duration::from_millis(400))
        );
    }

    // Measured on a replica, Redis 7.0.15: a script fails at its first write, not before.
    #[test]
    fn read_only_node_refuses_only_writes() {
        let read_only = || error("READONLY", "You can't write against a read only replica.");
        let ours = OURS.to_hex();
        let odd = Some("7");
        let ours = Some(ours.as_str());
        let table = [
            (None, None, set(OURS), read_only()),
            (ours, None, set(OURS), read_only()),
            (None, odd, fenced(OURS), read_only()),
            (None, Some("abc"), fenced(OURS), read_only()),
            (
                None,
                Some("-1"),
                fenced(OURS),
                error("ERR", "the fencing counter is negative"),
            ),
            (ours, odd, fenced(OURS), Reply::Int(0)),
            (None, None, delete(OURS), Reply::Int(0)),
            (odd, None, delete(OURS), Reply::Int(0)),
            (ours, None, delete(OURS), read_only()),
            (odd, None, pexpire(OURS), Reply::Int(0)),
            (ours, None, pexpire(OURS), read_only()),
        ];
        for (lock, fence, intent, reply) in table {
            let mut node = MemoryNode::new();
            for (key, value) in [("lock", lock), ("fence", fence)] {
                if let Some(value) = value {
                    node.set(at(0), key, value, None);
                }
            }
            node.set_read_only(true);
            let before = node.clone();
            assert_eq!(
                node.execute(at(0), "lock", &intent),
                reply,
                "{lock:?} {fence:?} {intent:?}"
            );
            assert_eq!(node, before);
        }
    }

    // The library refuses such a lease. The node does what Redis does.
    #[test]
    fn lock_with_the_same_key_as_its_counter_returns_the_token() {
        let mut node = MemoryNode::new();
        let intent = Intent::FencedAcquire {
            fence: "lock".into(),
            token: OURS,
            ttl: ttl(100),
        };
        assert_eq!(
            node.execute(at(0), "lock", &intent),
            text(OURS.to_hex().as_str())
        );
        assert_eq!(
            node.pttl(at(0), "lock"),
            Pttl::Expires(Duration::from_millis(100))
        );
    }

    #[test]
    fn longest_ttl_is_accepted() {
        let mut node = MemoryNode::new();
        let intent = Intent::SetNxPx {
            token: OURS,
            ttl: Ttl::new(Ttl::MAX).unwrap(),
        };
        assert_eq!(
            node.execute(Instant::from_epoch(Duration::MAX), "lock", &intent),
            Reply::Ok
        );
        assert_eq!(
            node.pttl(Instant::from_epoch(Duration::MAX), "lock"),
            Pttl::Expires(Ttl::MAX)
        );
    }
}
