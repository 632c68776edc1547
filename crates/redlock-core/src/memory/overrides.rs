//! Executes the commands that have an [`Override`].
//!
//! An override replaces the script of an acquire. A *ticket* is the token of a lease that its
//! holder has handed over.

use alloc::string::ToString;
use alloc::sync::Arc;

use super::server::Server;
use crate::command::{Intent, Override, Reply, ServerError};

impl Server<'_> {
    /// Runs `RAISE_COUNTER`, `TAKE_OVER`, `FENCED_TAKE_OVER` or `RESTORE`.
    pub(super) fn execute_override(
        &mut self,
        keys: &[Arc<str>],
        intent: &Intent,
        proposal: Option<u64>,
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
                    (Intent::FencedAcquire { fence, .. }, true) => {
                        self.raise_counter(fence, proposal.unwrap_or_default())?
                    }
                    (Intent::FencedAcquire { .. }, false) => return Ok(Reply::Int(0)),
                    // Without fencing, the replies are those of `SET NX`.
                    (_, true) => Reply::Ok,
                    (_, false) => return Ok(Reply::Nil),
                };
                self.psetex(key, *token, *ttl)?;
                Ok(reply)
            }

            // Sets all keys, if one is missing and none has another value.
            (
                Override::Restore(number),
                Intent::SetNxPx { token, ttl } | Intent::FencedAcquire { token, ttl, .. },
                _,
            ) => {
                let missing = keys.iter().filter(|key| self.value(key).is_none()).count();
                let ours = keys.iter().filter(|key| self.holds(key, *token)).count();
                if missing == 0 || missing + ours < keys.len() {
                    return Ok(Reply::Nil);
                }

                if let (Some(number), Intent::FencedAcquire { fence, .. }) = (number, intent) {
                    let counter = self.counter(fence)?.parse();
                    if counter.is_ok_and(|counter: u64| counter < number.get()) {
                        self.check_writable()?;
                        let expires = None;
                        self.keys.put(fence, number.to_string().into(), expires);
                    }
                }

                for key in keys {
                    self.psetex(key, *token, *ttl)?;
                }
                Ok(Reply::Ok)
            }

            // The machine overrides only acquires, and takes over only a single key.
            _ => Err(ServerError::new(
                "ERR",
                "there is no script for this command",
            )),
        }
    }
}
