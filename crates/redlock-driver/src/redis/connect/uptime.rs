//! Asks a server how long it has been running, before it may vote.

use std::time::Duration;

use redis::{Value, cmd};
use redlock_core::{Cause, Instant};

use crate::redis::codec;
use crate::redis::socket::Connection;
use crate::runtime::Runtime;

/// What a server says about its last restart.
pub(crate) enum Uptime {
    Known {
        run_id: String,
        /// The least time for which it has been running.
        age: Duration,
        asked_at: Instant,
    },
    /// Why the uptime is not known. Such a server does not vote.
    Unknown(String),
}

/// Asks the server of a connection for its uptime.
///
/// # Errors
/// The cause, if the connection broke.
pub(crate) async fn query_uptime(
    runtime: &impl Runtime,
    connection: &impl Connection,
) -> Result<Uptime, Cause> {
    let asked_at = runtime.now();
    let reply = connection
        .call(cmd("INFO").arg("server").to_owned())
        .await
        .and_then(Value::extract_error);

    let info = match reply {
        Ok(value) => redis::from_redis_value::<String>(value),
        Err(error) => match error.code() {
            Some("NOPERM") => {
                return Ok(Uptime::Unknown(
                    "INFO is refused (NOPERM): give the user the permission +info".to_owned(),
                ));
            }
            Some(code) => return Ok(Uptime::Unknown(format!("INFO is refused ({code})"))),
            None => return Err(codec::connect_cause(&error, None)),
        },
    };

    Ok(match info.as_deref().map(codec::uptime) {
        Ok(Ok((run_id, age))) => Uptime::Known {
            run_id: run_id.to_owned(),
            age,
            asked_at,
        },
        // Dragonfly and Kvrocks do not send these fields.
        Ok(Err(field)) => Uptime::Unknown(format!(
            "the server's INFO has no {field}, without which restart_guard cannot be kept: leave restart_guard out, or \
             use Redis or Valkey"
        )),
        Err(_) => Uptime::Unknown("the reply to INFO is not a text".to_owned()),
    })
}
