//! Checks that changes of a key are reported.

use std::pin::pin;
use std::sync::Arc;

use futures_util::StreamExt as _;
use redlock_driver::{Runtime, Transport};

use super::super::key::key;
use super::super::outcome::{Failure, Outcome, must};
use super::super::time::with_timeout;
use super::bench::{GENEROUS, LONG, TransportBench, delete, set, token};

/// Checks that a watch reports the first value of a key and each change. Passes if the transport
/// cannot watch keys.
pub(super) async fn reports_changes<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    let key = key()?;
    let token = token()?;
    let Some(watch) = bench.transport.watch(&Arc::from(&*key)) else {
        return Ok(());
    };
    let mut watch = pin!(watch);

    let value = token.to_hex().as_bytes().to_vec();
    let steps = [
        (None, None, "a free key"),
        (Some(set(token, LONG)?), Some(value), "an acquire"),
        (Some(delete(token)), None, "a delete"),
    ];
    for (intent, expected, case) in steps {
        if let Some(intent) = intent {
            bench.vote(&key, intent).await?;
        }

        let item = with_timeout(&bench.runtime, GENEROUS, watch.next()).await;
        let late = || {
            Failure::likely(format_args!(
                "after {case}, watch() reported nothing within {GENEROUS:?}"
            ))
        };
        let item = item.ok_or_else(late)?;
        must(
            item == Some(expected),
            format_args!("after {case}, watch() reported something else"),
        )?;
    }
    Ok(())
}
