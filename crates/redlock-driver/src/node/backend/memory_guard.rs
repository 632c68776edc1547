//! Applies the short restart guard to the requests for a server in memory.

use std::collections::BTreeSet;
use std::future::{poll_fn, ready};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use redlock_core::{Fault, Instant, Problem, Reply, Token};

use super::ReplyFuture;
use crate::node::memory::MemoryServer;
use crate::request::{Request, RequestKind};
use crate::runtime::{Runtime, lock};

/// Refuses acquires during the guard, tells held leases of a restart, and judges their restores.
pub(super) struct MemoryGuard<R> {
    runtime: R,
    server: MemoryServer,
    found: Arc<Mutex<FoundRun>>,
}

impl<R: Runtime> MemoryGuard<R> {
    pub(super) fn new(runtime: R, server: MemoryServer) -> Self {
        Self {
            runtime,
            server,
            found: Arc::default(),
        }
    }

    /// Sends a request, as far as the guard allows that.
    pub(super) fn send(&self, request: &Request) -> ReplyFuture {
        let run = self.server.reach();
        let now = self.runtime.now();
        lock(&self.found).observe(now, run.number);

        let must_wait = request.needs_open_server() && run.is_guarded;
        match request.kind {
            RequestKind::RestartWatch => self.watch(request.clone()),
            _ if request.is_restore() => self.restore(request, run.is_guarded),
            _ if must_wait => self.refuse(request),
            _ => Box::pin(self.server.send(&self.runtime, request)),
        }
    }

    /// Replies when the server has restarted, and can be reached.
    fn watch(&self, watch: Request) -> ReplyFuture {
        let runtime = self.runtime.clone();
        let found = Arc::clone(&self.found);
        let runs = self.server.watch_runs();

        Box::pin(poll_fn(move |cx| {
            let run = runs.reach(cx.waker());
            let now = runtime.now();
            let mut found = lock(&found);
            found.observe(now, run.number);

            if found.report_to(&watch) {
                Poll::Ready(Ok(Reply::Ok))
            } else {
                Poll::Pending
            }
        }))
    }

    /// Sends a restore. Its yes counts only within the guard, when no other client can have had the
    /// resource.
    fn restore(&self, request: &Request, is_guarded: bool) -> ReplyFuture {
        if !is_guarded {
            return Box::pin(ready(Ok(Reply::Nil)));
        }

        let server = self.server.clone();
        let reply = self.server.send(&self.runtime, request);
        Box::pin(async move {
            let reply = reply.await?;
            let has_proof = server.reach().is_guarded;

            match reply {
                // The key is another holder's. Without snapshots, that is no earlier one.
                Reply::Array(_) => Ok(Reply::Nil),
                Reply::Ok if !has_proof => Ok(Reply::Nil),
                reply => Ok(reply),
            }
        })
    }

    /// Refuses an acquire. A ping takes its place, so that the simulated faults apply to it.
    fn refuse(&self, request: &Request) -> ReplyFuture {
        let ping = self.server.send(&self.runtime, &request.to_ping());

        Box::pin(async move {
            ping.await?;
            Err(Fault::NotExecuted(Problem::Starting.cause()))
        })
    }
}

/// The last run that one client has found.
#[derive(Default)]
struct FoundRun {
    /// `None` before the first request.
    number: Option<u64>,
    /// When it was found, if it follows one that the client has used.
    restarted_at: Option<Instant>,
    /// The keys and tokens of the leases that know of this restart. With a paused clock, the time of
    /// a watch does not show that.
    reported: BTreeSet<(Arc<str>, Option<Token>)>,
}

impl FoundRun {
    fn observe(&mut self, now: Instant, number: u64) {
        match self.number {
            None => self.number = Some(number),
            // Another thread may have passed a later run already.
            Some(known) if number <= known => {}
            Some(_) => {
                self.number = Some(number);
                self.restarted_at = Some(now);
                self.reported.clear();
            }
        }
    }

    /// Returns whether the lease of a watch must be told of the restart, and notes that it is.
    fn report_to(&mut self, watch: &Request) -> bool {
        let details = watch.details.as_ref();
        let since = details.map_or(Instant::EPOCH, |details| details.watches_since);
        let may_be_news = self.restarted_at.is_some_and(|at| at >= since);

        may_be_news && self.reported.insert((Arc::clone(&watch.key), watch.token))
    }
}
