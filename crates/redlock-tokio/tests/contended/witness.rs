//! Detects two holders of one lease: in this process, and on a separate server.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redlock_tests::harness::{Server, Stopwatch};
use redlock_tokio::Lease;

/// Records the holder of each resource in this process. On a separate server it keeps two counters per resource: one of
/// the holders inside, and one that each holder reads, increases and writes back, protected only by the lease.
pub(crate) struct Witness {
    server: Server,
    inside: Vec<Mutex<Option<Holder>>>,
    done: AtomicUsize,
    /// How often another holder was inside and its lease valid.
    shared: AtomicUsize,
    /// How often the server counted more than one holder inside.
    seen_inside: AtomicUsize,
    /// How often a holder was still inside when its lease had ended or was about to end. The server may count two
    /// holders then, and that is no fault of the lease.
    overran: AtomicUsize,
}

/// A holder of a lease.
#[derive(Clone, Copy)]
struct Holder {
    since: Stopwatch,
    valid_for: Duration,
}

impl Witness {
    pub(crate) fn start(resources: usize) -> Self {
        Self {
            server: Server::start(),
            inside: (0..resources).map(|_| Mutex::new(None)).collect(),
            done: AtomicUsize::new(0),
            shared: AtomicUsize::new(0),
            seen_inside: AtomicUsize::new(0),
            overran: AtomicUsize::new(0),
        }
    }

    pub(crate) async fn connect(&self) -> MultiplexedConnection {
        let client = redis::Client::open(self.server.url()).unwrap();
        let settings = redis::AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        client
            .get_multiplexed_async_connection_with_config(&settings)
            .await
            .unwrap()
    }

    pub(crate) fn done(&self) -> usize {
        self.done.load(Ordering::Relaxed)
    }

    /// Whether there were enough leases. On a busy machine, up to ten times as many are needed.
    pub(crate) fn has_seen(&self, cycles: usize) -> bool {
        let done = self.done();
        done >= cycles
            && (done > 10 * cycles || self.overran.load(Ordering::Relaxed) * 1_000 < done)
    }

    /// Holds the lease for a moment, and checks that there is no other holder.
    pub(crate) async fn hold(
        &self,
        server: &mut MultiplexedConnection,
        resource: usize,
        lease: &Lease,
    ) {
        let (inside, counter) = (format!("inside-{resource}"), format!("counter-{resource}"));
        let count = |what: &AtomicUsize| what.fetch_add(1, Ordering::Relaxed);
        // Starts the stopwatch first, so that the validity is not overestimated.
        let holder = Holder {
            since: Stopwatch::start(),
            valid_for: lease.valid_for(),
        };
        let before = self.inside[resource].lock().unwrap().replace(holder);
        if before.is_some_and(|other| other.since.elapsed() < other.valid_for) && lease.is_valid() {
            count(&self.shared);
        }
        let (there, number): (usize, Option<usize>) = redis::pipe()
            .cmd("INCR")
            .arg(&inside)
            .cmd("GET")
            .arg(&counter)
            .query_async(server)
            .await
            .unwrap();
        if there != 1 && lease.is_valid() {
            count(&self.seen_inside);
        }
        tokio::task::yield_now().await;
        // The write must arrive while the lease is valid.
        let in_time = lease.valid_for() > Duration::from_millis(500);
        let mut leave = redis::pipe();
        if in_time {
            leave
                .cmd("SET")
                .arg(&counter)
                .arg(number.unwrap_or(0) + 1)
                .ignore();
        }
        leave.cmd("DECR").arg(&inside).ignore();
        leave.exec_async(server).await.unwrap();
        if !lease.is_valid() || !in_time {
            count(&self.overran);
        }
        let mut holder = self.inside[resource].lock().unwrap();
        if lease.is_valid() && holder.is_none() {
            // Another holder has entered and left meanwhile.
            count(&self.shared);
        }
        *holder = None;
        drop(holder);
        if in_time {
            count(&self.done);
        }
    }

    /// Checks that there were never two holders.
    pub(crate) fn verify(&self) {
        assert_eq!(
            self.shared.load(Ordering::Relaxed),
            0,
            "two holders at once"
        );
        let counted: usize = (0..self.inside.len())
            .filter_map(|resource| self.server.get(&format!("counter-{resource}")))
            .map(|counter| counter.parse::<usize>().unwrap())
            .sum();
        let overran = self.overran.load(Ordering::Relaxed);
        if overran == 0 {
            assert_eq!(
                self.seen_inside.load(Ordering::Relaxed),
                0,
                "the server saw two holders at once"
            );
            assert_eq!(counted, self.done(), "an increment was lost");
        }
        assert!(
            overran * 1_000 < self.done(),
            "{overran} holders were too slow to tell anything"
        );
    }
}

impl fmt::Debug for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Witness")
            .field("shared", &self.shared)
            .field("seen_inside", &self.seen_inside)
            .field("overran", &self.overran)
            .finish_non_exhaustive()
    }
}
