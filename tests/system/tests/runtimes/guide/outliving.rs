//! Child processes, tasks and fields that outlive their lease, each beside the form that the guide
//! prints. The forms with axum and PostgreSQL are tested in `example-service`.

use std::os::fd::OwnedFd;
use std::time::Duration;

use redlock_tests::harness::HANG_LIMIT;
use redlock_tokio::{Error, Lease, Lock, MemoryServer, Tokio};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::hello::manager;

const RESOURCE: &str = "lock:hello";

/// Scripts that repeat their input, in the child itself and in a process that the child starts.
const IN_CHILD: &str = "exec cat";
const IN_GRANDCHILD: &str = "cat; true";

#[tokio::test]
async fn child_outlives_the_lease_by_default() {
    let plain = async |lock: &Lock, mut command: Command| {
        lock.run(async |_lease| command.status().await).await
    };

    assert!(outlives_lease(IN_CHILD, plain).await);
}

#[tokio::test]
async fn kill_on_drop_ends_the_child_but_not_its_children() {
    let printed = async |lock: &Lock, mut command: Command| fragment!("guide/2-holding-a-lease": 6);

    assert!(!outlives_lease(IN_CHILD, printed).await);
    assert!(outlives_lease(IN_GRANDCHILD, printed).await);
}

#[tokio::test(start_paused = true)]
async fn task_that_uses_the_lease_holds_it() {
    async fn start(lock: &Lock) -> anyhow::Result<JoinHandle<Result<(), Error>>> {
        Ok(fragment!("guide/2-holding-a-lease": 7))
    }

    assert!(is_locked_during_task(async |lock| start(lock).await.unwrap()).await);
}

#[tokio::test(start_paused = true)]
#[expect(
    clippy::async_yields_async,
    reason = "the tasks must outlive the code that starts them"
)]
async fn task_that_does_not_use_the_lease_works_without_it() {
    struct Job {
        _lease: Lease,
        duration: Duration,
    }

    let inside_run = async |lock: &Lock| {
        let result = lock.run(async |_lease| tokio::spawn(work())).await;
        result.unwrap()
    };
    assert!(!is_locked_during_task(inside_run).await);

    let not_named = async |lock: &Lock| {
        let _lease = lock.acquire().await.unwrap();
        tokio::spawn(async move { work().await })
    };
    assert!(!is_locked_during_task(not_named).await);

    let ignored = async |lock: &Lock| {
        let lease = lock.acquire().await.unwrap();
        tokio::spawn(async move {
            let _ = lease;
            work().await;
        })
    };
    assert!(!is_locked_during_task(ignored).await);

    let other_field = async |lock: &Lock| {
        let job = Job {
            _lease: lock.acquire().await.unwrap(),
            duration: WORK,
        };
        tokio::spawn(async move { sleep(job.duration).await })
    };
    assert!(!is_locked_during_task(other_field).await);
}

#[tokio::test(start_paused = true)]
async fn field_is_dropped_under_the_lease_only_if_it_is_declared_before_it() {
    /// Checks whether its lease has ended by the time that it is dropped.
    struct Writer {
        lost: redlock_tokio::Lost,
        expects_lease: bool,
    }

    impl Drop for Writer {
        fn drop(&mut self) {
            let has_lease = futures_util::FutureExt::now_or_never(&mut self.lost).is_none();
            assert_eq!(has_lease, self.expects_lease);
        }
    }

    struct Fields<First, Last>(First, Last);

    let lock = manager(&MemoryServer::new(Tokio::default())).lock(RESOURCE);
    let acquire = async |expects_lease| {
        let lease = lock.acquire().await.unwrap();
        let lost = lease.lost();
        (
            lease,
            Writer {
                lost,
                expects_lease,
            },
        )
    };

    let (lease, writer) = acquire(false).await;
    drop(Fields(lease, writer));

    let (lease, writer) = acquire(true).await;
    drop(Fields(writer, lease));
}

const WORK: Duration = Duration::from_secs(10);

async fn work() {
    sleep(WORK).await;
}

/// Starts a task, and returns whether the resource is locked in the middle of its work.
async fn is_locked_during_task<T>(start: impl AsyncFnOnce(&Lock) -> JoinHandle<T>) -> bool {
    let server = MemoryServer::new(Tokio::default());
    let lock = manager(&server).lock(RESOURCE);
    let task = start(&lock).await;

    sleep(WORK / 2).await;

    assert!(!task.is_finished());
    server.get(RESOURCE).is_some()
}

/// Cancels `run` while it awaits a script. Returns whether the script still works after the next
/// holder has got the lease.
async fn outlives_lease<T>(script: &str, run: impl AsyncFnOnce(&Lock, Command) -> T) -> bool {
    let (mut socket, other_end) = UnixStream::pair().unwrap();
    let other_end = other_end.into_std().unwrap();
    other_end.set_nonblocking(false).unwrap();
    let mut command = Command::new("sh");
    command
        .args(["-c", script])
        .stdin(OwnedFd::from(other_end.try_clone().unwrap()))
        .stdout(OwnedFd::from(other_end));
    let lock = manager(&MemoryServer::new(Tokio::default()))
        .lock(RESOURCE)
        .configure(|it| it.ttl(10 * HANG_LIMIT).operation_timeout(HANG_LIMIT));

    tokio::select! {
        _ = run(&lock, command) => panic!("the script has ended"),
        has_begun = repeats_input(&mut socket) => assert!(has_begun),
    }

    let _next_holder = lock.acquire_within(HANG_LIMIT).await.unwrap();
    repeats_input(&mut socket).await
}

/// Whether a process at the other end of the socket sends a byte back.
async fn repeats_input(socket: &mut UnixStream) -> bool {
    let exchange = async {
        socket.write_u8(b'.').await?;
        socket.read_u8().await
    };
    timeout(HANG_LIMIT, exchange).await.unwrap().is_ok()
}
