//! Nodes in memory, a manager on them, and helpers for the checks.
//!
//! After a failed `should` a check is tried again, because a busy machine may be the cause.

use std::future::Future;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use redlock_core::{Config, ConfigBuilder, Renewal};
use redlock_driver::{Lock, Manager, MemoryServer, Runtime};

use super::super::outcome::{During as _, Outcome, should};
use super::super::time::{LATE, eventually, ms, pause, poll_once};

/// New nodes for one try of a check.
pub(super) struct LeaseBench<R> {
    pub(super) runtime: R,
    pub(super) nodes: Vec<MemoryServer>,
    pub(super) manager: Manager<R>,
}

pub(super) const RESOURCE: &str = "conformance";

impl<R: Runtime> LeaseBench<R> {
    /// Makes a manager with this many nodes and these changes to the settings.
    pub(super) fn new(
        runtime: R,
        nodes: usize,
        change: impl FnOnce(ConfigBuilder) -> ConfigBuilder,
    ) -> Outcome<Self> {
        // The checks count fencing tokens, and let leases expire.
        let settings = Config::builder().ttl(LONG).fencing_by_clock(false);
        let config = change(settings.auto_renew(Renewal::Off))
            .build()
            .during("settings")?;
        let nodes: Vec<_> = (0..nodes)
            .map(|_| MemoryServer::new(runtime.clone()))
            .collect();
        let manager = match &nodes[..] {
            [only] => Manager::single_on(runtime.clone(), only, config),
            several => Manager::redlock_on(runtime.clone(), several, config),
        };

        Ok(Self {
            manager: manager.during("a manager")?,
            runtime,
            nodes,
        })
    }

    pub(super) fn lock(&self) -> Lock<R> {
        self.manager.lock(RESOURCE)
    }

    /// The number of nodes on which the resource is locked.
    pub(super) fn holders(&self) -> usize {
        self.nodes
            .iter()
            .filter(|node| node.get(RESOURCE).is_some())
            .count()
    }

    pub(super) fn each(&self, act: impl Fn(&MemoryServer)) {
        self.nodes.iter().for_each(act);
    }

    /// Fails unless all tasks have ended and all keys are deleted.
    pub(super) async fn is_clean(&self, after: &str) -> Outcome {
        let limit = self.manager.config().operation_timeout() + LATE;
        let running = format!("{after} the task of the lease did not end");
        eventually(&self.runtime, limit, &running, || {
            self.manager.stats().running == 0
        })
        .await?;

        let left = self.holders();
        should(
            left == 0,
            format_args!(
                "{after} the key was left on {left} of {} nodes",
                self.nodes.len()
            ),
        )
    }
}

/// Polls the future up to this many times, 1 ms apart, and then drops it. Returns its output if it
/// has ended.
pub(super) async fn poll_up_to<R: Runtime, F: Future>(
    runtime: &R,
    polls: usize,
    future: F,
) -> Option<F::Output> {
    let mut future = pin!(future);
    for _ in 0..polls {
        if let Poll::Ready(output) = poll_once(&mut future).await {
            return Some(output);
        }
        pause(runtime, ms(1)).await;
    }
    None
}

/// A ttl that does not end during a check.
pub(super) const LONG: Duration = Duration::from_secs(30);
