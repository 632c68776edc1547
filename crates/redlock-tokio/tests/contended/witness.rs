//! Detects two holders of one lease: in this process, and on a separate server.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redis::AsyncCommands as _;
use redis::aio::MultiplexedConnection;
use redlock_tests::harness::{Server, Stopwatch};
use redlock_tokio::Lease;

/// Records the holder of each resource in this process. A separate server numbers the entries and
/// exits of the holders of each resource.
pub(crate) struct Witness {
    server: Server,
    inside: Vec<Mutex<Option<Holder>>>,
    /// The holds whose lease was still valid after their exit.
    holds: Mutex<Vec<Hold>>,
    /// How often another holder was inside and its lease valid.
    shared: AtomicUsize,
    /// How often a lease ended while its holder was inside. The next holder may enter then, so only
    /// that one hold is left out.
    overran: AtomicUsize,
}

/// The numbers that the server gave to the entry and the exit of a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hold {
    resource: usize,
    entry: u64,
    exit: u64,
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
            holds: Mutex::default(),
            shared: AtomicUsize::new(0),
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
        self.holds.lock().unwrap().len()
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

        let counter = format!("counter-{resource}");
        let entry = server.incr(&counter, 1).await.unwrap();
        tokio::task::yield_now().await;
        let exit = server.incr(&counter, 1).await.unwrap();
        if lease.is_valid() {
            self.holds.lock().unwrap().push(Hold {
                resource,
                entry,
                exit,
            });
        } else {
            count(&self.overran);
        }

        let mut holder = self.inside[resource].lock().unwrap();
        if lease.is_valid() && holder.is_none() {
            // Another holder has entered and left meanwhile.
            count(&self.shared);
        }
        *holder = None;
    }

    /// Checks that there were never two holders.
    pub(crate) fn verify(&self) {
        assert_eq!(
            self.shared.load(Ordering::Relaxed),
            0,
            "two holders at once"
        );

        let mut holds = self.holds.lock().unwrap().clone();
        holds.sort_unstable();
        for (earlier, later) in holds.iter().zip(holds.iter().skip(1)) {
            let overlap = earlier.resource == later.resource && later.entry < earlier.exit;
            assert!(
                !overlap,
                "the server saw two holders: {earlier:?}, {later:?}"
            );
        }

        let overran = self.overran.load(Ordering::Relaxed);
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
            .field("overran", &self.overran)
            .finish_non_exhaustive()
    }
}
