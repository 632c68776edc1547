//! Waiting, settings and managers that the tests of the suite share.
//!
//! A busy machine must not fail a test. Something that must happen gets [`HANG_LIMIT`], and something that must succeed
//! has settings with [`long_timeouts`]. A test about time compares it with a control in the same run: [`by_deadline`],
//! [`repeat_until_fast`].

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join, join_all, select};
use redlock_driver::{
    Config, ConfigBuilder, Connect, Error, IntoNode, Lock, Manager, NotAcquiredReason, Outcome,
    Renewal,
};

use crate::harness::{
    FakeReply, FakeServer, HANG_LIMIT, Primary, Server, Stopwatch, shared_primaries,
};

/// A runtime under test.
pub trait Adapter: Connect + Default {}

impl<R: Connect + Default> Adapter for R {}

/// Runs a test of the suite, and panics if it does not end within ten minutes.
///
/// All tests have the same type here. Otherwise the runtime's `block_on` would be compiled for each of them.
pub async fn run<R: Adapter>(test: Pin<Box<dyn Future<Output = ()>>>) {
    let limit = 10 * HANG_LIMIT;
    if let Either::Right(_) = select(test, pin!(sleep::<R>(limit))).await {
        panic!("the test hangs: it has not ended after {limit:?}");
    }
}

/// Returns how often a test repeats its calls: `long` with `REDLOCK_LONG`, and otherwise a fifth of that, because five
/// programs run the suite.
pub(super) fn rounds(long: usize) -> usize {
    if std::env::var_os("REDLOCK_LONG").is_some() {
        long
    } else {
        long / 5
    }
}

/// Sleeps without blocking the runtime.
pub(super) async fn sleep<R: Adapter>(span: Duration) {
    let runtime = R::default();
    runtime
        .sleep_until(redlock_driver::Runtime::now(&runtime).saturating_add(span))
        .await;
}

/// Checks `condition` every 5 ms until it holds, without blocking the runtime. Panics if it does not hold within
/// `limit`.
#[track_caller]
pub(super) fn eventually<R: Adapter>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> bool,
) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    let what = format!("{what} ({caller})");
    async move {
        let watch = Stopwatch::start();
        loop {
            // The last check is made after the limit, so a pause of the whole machine does not fail the test.
            let out_of_time = watch.elapsed() >= limit;
            if condition() {
                return;
            }
            assert!(!out_of_time, "{what}: not within {limit:?}");
            sleep::<R>(ms(5)).await;
        }
    }
}

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A ttl that no test outlasts. A key that disappears was deleted.
pub(super) const LONG: Duration = ms(600_000);

/// A limit for operations that do not wait for their timeout: half of the timeout in [`long_timeouts`], and far more
/// than they take.
pub(super) const WITHOUT_WAITING: Duration = ms(30_000);

/// Settings under which no lease and no operation times out in a test. There is one attempt, so that no failure is
/// hidden by a second one. Leases are renewed only if a test asks for it, and fencing tokens count the acquires.
pub(super) fn long_timeouts() -> ConfigBuilder {
    Config::builder()
        .ttl(LONG)
        .operation_timeout(HANG_LIMIT)
        .attempts(1)
        .auto_renew(Renewal::Off)
        .fencing_by_clock(false)
}

pub(super) fn redlock<R: Adapter, N: IntoNode<R>>(
    nodes: impl IntoIterator<Item = N>,
    config: Config,
) -> Manager<R> {
    Manager::redlock(nodes, config).expect("a manager")
}

pub(super) fn urls<P: AsPrimary>(nodes: &[P]) -> Vec<String> {
    nodes.iter().map(|node| node.primary().url()).collect()
}

/// The number of nodes on which `key` exists.
pub(super) fn nodes_with_key<P: AsPrimary>(nodes: &[P], key: &str) -> usize {
    nodes
        .iter()
        .filter(|node| node.primary().get(key).is_some())
        .count()
}

/// Waits until the manager has no running lease, acquire or clean-up.
#[track_caller]
pub(super) fn wait_until_idle<R: Adapter>(manager: &Manager<R>) -> impl Future<Output = ()> {
    eventually::<R>("nothing runs", HANG_LIMIT, || manager.stats().running == 0)
}

/// Returns the output of a future, and how long it took.
pub(super) async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let watch = Stopwatch::start();
    let done = work.await;
    (done, watch.elapsed())
}

/// Like [`timed`], for a future that must end by its deadline.
///
/// A sleep of the same length starts together with it, because a busy machine delays both. The future may outlast the
/// sleep by 5 s, so this notices only a call without a deadline. The tests in paused time check exact deadlines.
#[track_caller]
pub(super) fn by_deadline<R: Adapter, T>(
    deadline: Duration,
    work: impl Future<Output = T>,
) -> impl Future<Output = (T, Duration)> {
    let caller = std::panic::Location::caller();
    async move {
        let ((done, took), ((), slept)) = join(timed(work), timed(sleep::<R>(deadline))).await;
        assert!(
            took < slept + ms(5_000),
            "{caller}: it took {took:?}, and a sleep until its deadline {slept:?}"
        );
        (done, took)
    }
}

/// Like [`timed`], for work that must not wait for anything.
///
/// Everything is slow on a busy machine now and then, so the work is repeated up to 20 times until it takes less than
/// `limit`. Work that waits is never that fast.
#[track_caller]
pub(super) fn repeat_until_fast<T>(
    limit: Duration,
    mut work: impl AsyncFnMut() -> T,
) -> impl Future<Output = (T, Duration)> {
    let caller = std::panic::Location::caller();
    async move {
        let mut slow = Vec::new();
        while slow.len() < 20 {
            let (done, took) = timed(work()).await;
            if took < limit {
                return (done, took);
            }
            slow.push(took);
        }
        panic!(
            "{caller}: it waits, or the machine is too busy: never within {limit:?}, but {slow:?}"
        );
    }
}

/// The fault of a manager's only node, from the error of an acquire.
#[track_caller]
pub(super) fn fault_text<T>(acquired: Result<T, Error>) -> String {
    let failure = match acquired {
        Err(Error::NotAcquired(failure)) => failure,
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("acquired"),
    };
    assert_eq!(failure.reason, NotAcquiredReason::Unreachable, "{failure}");
    match &failure.quorum.nodes[0].outcome {
        Outcome::Fault(fault) => fault.to_string(),
        Outcome::Silent { waited } => format!("no answer in {} ms", waited.as_millis()),
        other => panic!("{other:?}"),
    }
}

/// Whether a fault says that no reply came in time. After a short timeout, the text depends on how far the machine got.
pub(super) fn is_silence(fault: &str) -> bool {
    [
        "no answer in",
        "still connecting",
        "no connection in time",
        "but does not answer",
    ]
    .iter()
    .any(|text| fault.contains(text))
}

/// A server that sends `reply` to each acquire, and finds no key for a delete. A manager repeats a delete until its
/// reply is valid, also after the end of the test, and reading these replies would hold up the runtime for later tests.
pub(super) fn server_that_replies(reply: Vec<u8>) -> FakeServer {
    FakeServer::with_handler(move |_, words| {
        let has_ttl = words.contains(&LONG.as_millis().to_string().into_bytes());
        FakeReply::Bytes(if has_ttl {
            reply.clone()
        } else {
            b":0\r\n".to_vec()
        })
    })
}

/// Runs operations that all start before the server replies to the first.
pub(super) async fn all_at_once<R: Adapter, F: Future>(
    server: &Server,
    operations: impl Iterator<Item = F>,
) -> Vec<F::Output> {
    server.freeze();
    let thaw = async {
        sleep::<R>(ms(5)).await;
        server.thaw();
    };
    join(join_all(operations), thaw).await.0
}

/// Acquires until the manager knows that its only node is down, each time until `deadline`. Returns the fault that an
/// acquire reports after that, and how long it takes.
pub(super) async fn ask_until_known_down<R: Adapter>(
    lock: &Lock<R>,
    deadline: Duration,
) -> (String, Duration) {
    let watch = Stopwatch::start();
    while !fault_text(by_deadline::<R, _>(deadline, lock.acquire()).await.0)
        .starts_with("unreachable")
    {
        assert!(
            watch.elapsed() < HANG_LIMIT,
            "every call waits for the node"
        );
    }
    repeat_until_fast(deadline / 2, async || fault_text(lock.acquire().await)).await
}

/// Checks that a faulty node does not delay a lease if the two other nodes work.
pub(super) async fn assert_outvoted<R: Adapter>(url: String) {
    // Each manager connects anew. This is half of the time that a connect may take.
    assert_outvoted_within::<R>(ms(500), url).await;
}

/// The same, for a node that keeps the machine busy.
pub(super) async fn assert_outvoted_within<R: Adapter>(limit: Duration, url: String) {
    let working = shared_primaries(2);
    repeat_until_fast(limit, async || {
        let nodes = [url.clone(), working[0].url(), working[1].url()];
        let manager = redlock::<R, _>(nodes, long_timeouts().build().unwrap());
        for _ in 0..3 {
            manager
                .lock(key("outvoted"))
                .acquire()
                .await
                .unwrap()
                .release()
                .await
                .unwrap();
        }
    })
    .await;
}

/// A key that no other test and no other run uses.
pub(super) fn key(name: &str) -> Arc<str> {
    crate::harness::unique(name).into()
}

/// A shared node, or a server of the test.
pub(super) trait AsPrimary {
    fn primary(&self) -> &Primary;
}

impl AsPrimary for Primary {
    fn primary(&self) -> &Primary {
        self
    }
}

impl AsPrimary for Server {
    fn primary(&self) -> &Primary {
        self
    }
}
