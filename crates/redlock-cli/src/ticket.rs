//! Reads the ticket of `redlock acquire`, and tells its leases from others.

use std::env;

use redlock_tokio::Ticket;

use crate::args::pasted;
use crate::exit::Failure;
use crate::store::Value;

/// Bytes 4 to 7 of the tokens of `redlock acquire`. The mark is in the token, because a lease
/// without a label stores nothing else, and older programs read no other form of a label. One of
/// 2^32 other leases has these bytes too.
pub(crate) const MARK: [u8; 4] = *b"tckt";

/// The environment variable with the ticket.
pub(crate) const VARIABLE: &str = "REDLOCK_TICKET";

/// Returns whether this is the value of a lease of `redlock acquire`, whose process has ended.
pub(crate) fn is_marked(value: &Value) -> bool {
    let mark = value
        .token()
        .and_then(|token| u32::from_str_radix(token.get(8..16)?, 16).ok());
    mark == Some(u32::from_be_bytes(MARK))
}

/// Returns whether this is the value of the lease of `ticket`.
pub(crate) fn owns(ticket: &Ticket, value: &Value) -> bool {
    value.token() == Some(ticket.token().to_hex().as_str())
}

/// Returns the ticket of `--ticket`, or else that of the environment. `None` if there is neither.
pub(crate) fn read(option: Option<&str>) -> Result<Option<Ticket>, Failure> {
    match option {
        Some(text) => parse("--ticket", text).map(Some),
        None => from_environment(),
    }
}

/// Returns the ticket of the environment, if that has one.
pub(crate) fn from_environment() -> Result<Option<Ticket>, Failure> {
    let Some(text) = env::var_os(VARIABLE) else {
        return Ok(None);
    };
    parse(VARIABLE, &text.to_string_lossy()).map(Some)
}

/// Parses a ticket. The error names the `place` from which the text comes.
fn parse(place: &str, text: &str) -> Result<Ticket, Failure> {
    let error = match pasted::trim_stored(text).parse() {
        Ok(ticket) => return Ok(ticket),
        Err(error) => error,
    };

    let message = if pasted::is_quoted(text) {
        format!("{place} has quotation marks around the ticket: leave them out")
    } else if pasted::is_placeholder(text) {
        format!("{place} has a variable that was not replaced")
    } else {
        format!("{place}: {error}; give what redlock acquire has printed")
    };
    Err(Failure::usage(message))
}
