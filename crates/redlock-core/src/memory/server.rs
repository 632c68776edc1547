//! Reads and writes keys for one command. All commands and scripts are made of these steps.

use super::clock::{Reading, after};
use super::keyspace::Keyspace;
use crate::command::{CommandExtras, ServerError};
use crate::config::Ttl;
use crate::holder::{HolderInfo, StoredValue};
use crate::token::Token;

/// The server while it executes one command. `now` does not change, as in Redis while a script
/// runs.
#[derive(Debug)]
pub(super) struct Server<'a> {
    pub(super) keys: &'a mut Keyspace,
    pub(super) now: Reading,
    pub(super) read_only: bool,
    pub(super) extras: &'a CommandExtras,
    /// What the values of the command have behind their token.
    pub(super) holder: Option<&'a HolderInfo>,
}

impl Server<'_> {
    pub(super) fn psetex(&mut self, key: &str, token: Token, ttl: Ttl) -> Result<(), ServerError> {
        self.store(key, &StoredValue::held(token, self.holder), ttl)
    }

    pub(super) fn holds(&self, key: &str, token: Token) -> bool {
        self.value(key) == Some(StoredValue::held(token, self.holder).as_str())
    }

    pub(super) fn store(
        &mut self,
        key: &str,
        value: &StoredValue,
        ttl: Ttl,
    ) -> Result<(), ServerError> {
        self.check_writable()?;
        self.keys.put(
            key,
            value.as_str().into(),
            Some(after(self.now, ttl.as_duration())),
        );
        Ok(())
    }

    pub(super) fn check_writable(&self) -> Result<(), ServerError> {
        match self.read_only {
            true => Err(ServerError::new(
                "READONLY",
                "You can't write against a read only replica.",
            )),
            false => Ok(()),
        }
    }

    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.keys.get(self.now, key).map(|entry| &*entry.value)
    }
}
