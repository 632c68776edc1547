//! Executes the commands that have an [`Override`].
//!
//! An override replaces the script of an acquire. A *ticket* is the token of a lease that its
//! holder has handed over.

use alloc::string::{String, ToString};
use alloc::vec;
use core::ops::Deref;
use core::time::Duration;

use super::clock::between;
use super::server::Server;
use crate::command::script::SHARED_COUNTER;
use crate::command::{Intent, Override, Reply, ServerError};
use crate::token::{FencingToken, Token};

impl Server<'_> {
    /// Runs `RAISE_COUNTER`, `TAKE_OVER`, `FENCED_TAKE_OVER` or `RESTORE`.
    pub(super) fn execute_override(
        &mut self,
        keys: &[impl Deref<Target = str>],
        intent: &Intent,
        overridden: Override,
    ) -> Result<Reply, ServerError> {
        match (overridden, intent, keys) {
            // Raises the fencing counter to at least `number`, if all keys still have our token.
            (Override::RaiseCounter(number), Intent::FencedAcquire { fence, token, .. }, _) => {
                if !keys.iter().all(|key| self.holds(key, *token)) {
                    return Ok(Reply::Int(0));
                }

                let counter = self.counter(fence)?;
                let is_smaller = counter
                    .parse()
                    .is_ok_and(|counter: u64| counter < number.get());
                let raised = if is_smaller {
                    number.to_string().into()
                } else {
                    counter.into()
                };

                // The script writes an unchanged counter too, so that a `WAIT` covers the number.
                self.check_writable()?;
                let expires = None;
                self.keys.put(fence, raised, expires);
                Ok(Reply::Int(1))
            }

            // Replaces the ticket in the key with our token, and replies as the acquire would.
            (
                Override::TakeOver(ticket),
                Intent::SetNxPx { token, ttl } | Intent::FencedAcquire { token, ttl, .. },
                [key],
            ) => {
                let has_ticket = self
                    .value(key)
                    .is_some_and(|value| value.starts_with(ticket.to_hex().as_str()));
                let reply = match (intent, has_ticket) {
                    (Intent::FencedAcquire { fence, .. }, true) => self.raise_counter(fence)?,
                    (Intent::FencedAcquire { .. }, false) => return Ok(Reply::Int(0)),
                    // Without fencing, the replies are those of `SET NX`.
                    (_, true) => Reply::Ok,
                    (_, false) => return Ok(Reply::Nil),
                };
                self.psetex(key, *token, *ttl)?;
                Ok(reply)
            }

            (Override::Restore(number), ..) => self.restore(keys, intent, number, ""),

            // The machine overrides only acquires, and takes over only a single key.
            _ => Err(no_script()),
        }
    }

    /// Runs `RESTORE`. `replaced` joins the tokens of the keys that count as missing.
    pub(super) fn restore(
        &mut self,
        keys: &[impl Deref<Target = str>],
        intent: &Intent,
        number: Option<FencingToken>,
        replaced: &str,
    ) -> Result<Reply, ServerError> {
        let (Intent::SetNxPx { token, ttl } | Intent::FencedAcquire { token, ttl, .. }) = intent
        else {
            return Err(no_script());
        };

        let mut has_other = false;
        let mut others = String::new();
        let mut longest = Duration::ZERO;
        for key in keys.iter().filter(|key| !self.holds(key, *token)) {
            let Some(entry) = self.keys.get(self.now, key) else {
                continue;
            };
            let (Some(other), Some(expires)) = (token_in(&entry.value), entry.expires) else {
                return Ok(Reply::Nil);
            };

            has_other = true;
            if !replaced.contains(other) {
                longest = longest.max(between(self.now, expires));
                if !others.contains(other) {
                    others.push_str(other);
                }
            }
        }

        let ours = keys.iter().filter(|key| self.holds(key, *token)).count();
        if ours == keys.len() || (ours > 0 && has_other) {
            return Ok(Reply::Nil);
        }

        if let (Some(number), Intent::FencedAcquire { fence, .. }) = (number, intent) {
            let counter = self.counter(fence)?.parse();
            let is_behind = counter.as_ref().is_ok_and(|it: &u64| *it < number.get());
            let is_ours = counter == Ok(number.get());
            let may_be_raised = replaced.starts_with(SHARED_COUNTER) && !is_ours;
            if has_other && !is_behind && !may_be_raised {
                return Ok(Reply::Nil);
            }
            if is_behind && others.is_empty() {
                self.check_writable()?;
                let expires = None;
                self.keys.put(fence, number.to_string().into(), expires);
            }
        }

        if !others.is_empty() {
            let millis = i64::try_from(longest.as_millis()).unwrap_or(i64::MAX);
            let tokens = Reply::Text(others.as_bytes().into());
            return Ok(Reply::Array(vec![tokens, Reply::Int(millis)]));
        }
        for key in keys {
            self.psetex(key, *token, *ttl)?;
        }
        Ok(Reply::Ok)
    }
}

/// Returns the token with which the value of a lock begins.
fn token_in(value: &str) -> Option<&str> {
    let token = value.get(..2 * Token::LEN)?;
    token
        .bytes()
        .all(|it| it.is_ascii_hexdigit())
        .then_some(token)
}

fn no_script() -> ServerError {
    ServerError::new("ERR", "there is no script for this command")
}
