//! A task reads from a socket that a caller has found empty, as the task of a node does.

use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use redlock_driver::Runtime as _;

use super::*;
use crate::background::BackgroundThread;

const HANG: Duration = Duration::from_secs(60);

struct Node {
    socket: Socket,
    server: UnixStream,
    task: Waker,
    /// The thread on which the task was polled after it was woken, and whether it took that for a
    /// caller's.
    threads: Receiver<(ThreadId, bool)>,
    /// There is one reader in a process.
    _alone: MutexGuard<'static, ()>,
}

impl Node {
    fn start() -> Self {
        static ALONE: Mutex<()> = Mutex::new(());
        let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
        let (client, server) = UnixStream::pair().unwrap();
        let ((sends_waker, waker), (sends_threads, threads)) = (sync_channel(1), sync_channel(1));
        let task = async move {
            let mut first = Some(sends_waker);
            poll_fn(|cx| {
                let Some(sender) = first.take() else {
                    return Poll::Ready(());
                };
                // Sent by the next task, so that this one is idle by then.
                let waker = cx.waker().clone();
                tasks::spawn(async move { sender.send(waker).unwrap() });
                Poll::Pending
            })
            .await;
            sends_threads
                .send((thread::current().id(), tasks::runs_on_caller()))
                .unwrap();
        };
        BackgroundThread::default().spawn(task).unwrap();
        let socket = Socket::Unix(Arc::new(Async::new(client).unwrap()));
        Self {
            socket,
            server,
            task: waker.recv_timeout(HANG).unwrap(),
            threads,
            _alone,
        }
    }

    fn send(&self) {
        let read = Pin::new(&mut self.socket.clone())
            .poll_read(&mut Context::from_waker(&self.task), &mut [0]);
        assert!(read.is_pending());
    }

    fn reply(&self) {
        (&self.server).write_all(b"+").unwrap();
    }

    fn ran_here(&self) -> bool {
        let (thread, on_caller) = self.threads.recv_timeout(HANG).unwrap();
        assert_eq!(thread == thread::current().id(), on_caller);
        on_caller
    }
}

#[test]
fn caller_reads_its_reply() {
    let node = Node::start();
    read_replies(pin!(async {
        node.send();
        node.reply();
        pending::<()>().await;
    }));
    assert!(node.ran_here());
}

#[test]
fn reply_that_the_caller_does_not_need_is_read_in_the_background() {
    let node = Node::start();
    let call = async {
        node.send();
        node.reply();
    };
    assert_eq!(read_replies(pin!(call)), Some(()));
    assert!(!node.ran_here());
}

#[test]
fn late_reply_is_read_in_the_background() {
    let node = Node::start();
    let call = async {
        node.send();
        pending::<()>().await;
    };
    assert_eq!(read_replies(pin!(call)), None);
    node.reply();
    assert!(!node.ran_here());
}

#[test]
fn panic_of_the_caller_loses_no_reply() {
    let node = Node::start();
    let call = async {
        node.send();
        panic!("for the test");
    };
    assert!(catch_unwind(AssertUnwindSafe(|| read_replies(pin!(call)))).is_err());
    node.reply();
    assert!(!node.ran_here());
    assert_eq!(
        read_replies(pin!(async {})),
        Some(()),
        "the next caller is the reader"
    );
}

#[test]
fn waker_ends_a_wait_for_sockets() {
    let waker = Arc::new(ReaderWaker::new().unwrap());
    for (state, writes) in [(AWAKE, false), (ASLEEP, true), (WOKEN, false)] {
        waker.state.store(state, Ordering::Relaxed);
        waker.wake_by_ref();
        assert_eq!((&waker.receiver).read(&mut [0]).is_ok(), writes);
        assert_eq!(waker.state.load(Ordering::Relaxed), WOKEN);
    }
}
