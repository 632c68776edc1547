//! Passes the tokens of leases from one `redlock run` to another that its command starts.
//!
//! A command can call `redlock run` again with the same resource. That could never succeed: the
//! inner call waits for the outer one, and the outer one for its command. By the tokens the inner
//! call recognises this, and says so.

use std::env;
use std::process::Command;

/// Returns the tokens of all leases under which this program runs.
pub(crate) fn tokens() -> Vec<String> {
    let variable = |name| env::var(name).unwrap_or_default();
    format!("{} {}", variable(TOKEN), variable(ALL_TOKENS))
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

/// Returns whether the command of a `redlock run` has started this program.
pub(crate) fn is_nested() -> bool {
    !tokens().is_empty()
}

/// Sets the environment of the command: the token of its lease, and those of the leases above it.
pub(crate) fn set_environment(token: &str, command: &mut Command) {
    let mut all = tokens();
    all.push(token.to_owned());
    command.env(TOKEN, token).env(ALL_TOKENS, all.join(" "));
}

const TOKEN: &str = "REDLOCK_TOKEN";

const ALL_TOKENS: &str = "REDLOCK_TOKENS";
