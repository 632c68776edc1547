//! Executes the intents of a lease on several resources: all keys or none. The delete and the
//! extension of a single key do the same, and reply alike.

use core::ops::Deref;

use super::server::Server;
use crate::command::{Intent, Reply, ServerError};

impl Server<'_> {
    /// Runs the script that does the same as the intent with all of these keys.
    pub(super) fn execute_on_all(
        &mut self,
        keys: &[impl Deref<Target = str>],
        intent: &Intent,
    ) -> Result<Reply, ServerError> {
        match intent {
            Intent::SetNxPx { token, ttl } | Intent::FencedAcquire { token, ttl, .. } => {
                // A refusal names the first key that is taken, counted from 1 as in Lua.
                let taken = (1_i64..)
                    .zip(keys)
                    .find(|(_, key)| self.value(key).is_some());
                if let Some((number, _)) = taken {
                    return Ok(Reply::Array([Reply::Int(number)].into()));
                }

                let reply = match intent {
                    Intent::FencedAcquire { fence, .. } => self.raise_counter(fence)?,
                    _ => Reply::Ok,
                };
                for key in keys {
                    self.psetex(key, *token, *ttl)?;
                }
                Ok(reply)
            }
            Intent::CompareAndDelete { token } => {
                // Our keys are deleted even if others are lost, but then the reply is 0.
                let holds_all = keys.iter().all(|key| self.holds(key, *token));
                for key in keys {
                    if self.holds(key, *token) {
                        self.check_writable()?;
                        self.keys.remove(key);
                    }
                }
                Ok(Reply::Int(i64::from(holds_all)))
            }
            Intent::CompareAndPexpire { token, ttl } => {
                if !keys.iter().all(|key| self.holds(key, *token)) {
                    return Ok(Reply::Int(0));
                }
                for key in keys {
                    self.psetex(key, *token, *ttl)?;
                }
                Ok(Reply::Int(1))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandExtras;
    use crate::config::Ttl;
    use crate::memory::MemoryNode;
    use crate::time::Instant;
    use crate::token::Token;

    const OURS: Token = Token::from_bytes([1; Token::LEN]);
    const THEIRS: Token = Token::from_bytes([2; Token::LEN]);

    #[test]
    fn all_keys_are_taken_extended_and_deleted_or_none() {
        let token = OURS;
        let ttl = Ttl::from_millis(100).unwrap();
        let set = Intent::SetNxPx { token, ttl };
        let fenced = Intent::FencedAcquire {
            fence: "fence".into(),
            token,
            ttl,
        };
        let extend = Intent::CompareAndPexpire { token, ttl };
        let delete = Intent::CompareAndDelete { token };
        let yes = Reply::Int(1);
        let no = Reply::Int(0);
        let taken = |place| Reply::Array([Reply::Int(place)].into());
        let [ours, theirs] = [OURS, THEIRS].map(|token| token.to_hex());
        let [ours, theirs] = [&ours, &theirs].map(|hex| Some(hex.as_str()));
        // The values of both keys, the intent, the reply, and the values afterwards.
        let table = [
            ([None, None], &set, Reply::Ok, [ours, ours]),
            ([None, theirs], &set, taken(2), [None, theirs]),
            ([theirs, theirs], &set, taken(1), [theirs, theirs]),
            (
                [None, None],
                &fenced,
                Reply::Text(b"1".as_slice().into()),
                [ours, ours],
            ),
            ([None, theirs], &fenced, taken(2), [None, theirs]),
            ([ours, ours], &extend, yes.clone(), [ours, ours]),
            ([ours, None], &extend, no.clone(), [ours, None]),
            ([ours, ours], &delete, yes, [None, None]),
            ([ours, theirs], &delete, no.clone(), [None, theirs]),
            ([None, None], &delete, no, [None, None]),
        ];
        let resources = Some(["a".into(), "b".into()].into());
        let extras = CommandExtras {
            resources,
            proposal: None,
        };
        for (before, intent, reply, after) in table {
            let mut node = MemoryNode::new();
            for (key, value) in ["a", "b"].into_iter().zip(before) {
                if let Some(value) = value {
                    node.set(Instant::EPOCH, key, value, None);
                }
            }
            let got = node.execute_with_extras(Instant::EPOCH, "a", intent, &extras);
            assert_eq!(got, reply, "{before:?} {intent:?}");
            assert_eq!(
                ["a", "b"].map(|key| node.get(Instant::EPOCH, key)),
                after,
                "{before:?} {intent:?}"
            );
            let counted = node.get(Instant::EPOCH, "fence").is_some();
            assert_eq!(
                counted,
                matches!(reply, Reply::Text(_)),
                "{before:?} {intent:?}"
            );
        }
    }
}
