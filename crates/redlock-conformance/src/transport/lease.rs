//! Checks that a lease works on the transport.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause. `Vote::Yes(None)` is a success without a fencing token.

use std::future::Future;
use std::sync::Arc;

use redlock_core::{Command, Config, Error, Fault, Reply, Vote};
use redlock_driver::{Manager, Node, Runtime, Transport};

use super::super::key::{FENCE, key};
use super::super::outcome::{During as _, Outcome, must, should};
use super::super::time::{LATE, eventually};
use super::bench::{GENEROUS, LONG, TransportBench, set, token};

/// Checks that a lease on this transport, with and without fencing, excludes a second one, and can
/// be extended, released and dropped.
pub(super) async fn carries_a_lease<R: Runtime, T: Transport>(
    bench: TransportBench<R, T>,
) -> Outcome {
    let config = Config::builder()
        .ttl(LONG)
        .operation_timeout(GENEROUS)
        .attempts(1)
        .build()
        .during("settings")?;
    let node = Node::transport("conformance", Same(Arc::clone(&bench.transport)));
    let manager = Manager::single_on(bench.runtime.clone(), node, config).during("a manager")?;

    for fenced in [false, true] {
        let key = key()?;
        let mut lock = manager.lock(&*key);
        if fenced {
            lock = lock.fencing(FENCE);
        }
        let lease = lock.acquire().await.during("acquiring a lease")?;
        must(
            lease.fencing_token().is_some() == fenced,
            format_args!("a lease has a fencing token without fencing, or none with it"),
        )?;

        let refused = lock.acquire().await;
        let taken = matches!(&refused, Err(Error::NotAcquired(failure)) if failure.is_taken());
        should(
            taken,
            format_args!("acquiring a lease that is held ended as {refused:?}"),
        )?;

        lease.extend(LONG).await.during("extending a lease")?;
        lease.release().await.during("releasing a lease")?;

        drop(
            lock.acquire()
                .await
                .during("acquiring a lease that was released")?,
        );
        let settled = || manager.stats().running == 0;
        eventually(
            &bench.runtime,
            GENEROUS + LATE,
            "a dropped lease was not released",
            settled,
        )
        .await?;
        let free = bench.vote(&key, set(token()?, GENEROUS)?).await?;
        must(
            free == Vote::Yes(None),
            format_args!("the key of a dropped lease was not deleted"),
        )?;
    }

    manager.close().await;
    Ok(())
}

/// Shares the transport with the manager.
struct Same<T>(Arc<T>);

impl<T: Transport> Transport for Same<T> {
    fn send(
        &self,
        command: &Command,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        self.0.send(command)
    }
}
