//! Lets a caller read the replies to the commands that it has written.
//!
//! Otherwise a reply wakes the background thread, and that wakes the caller. One caller at a time
//! is the *reader*: a socket that it finds empty is not given to the reactor. The reader waits for
//! the socket itself, and then runs the task that reads from it. When the reader stops, the reactor
//! gets the sockets that are left.
//!
//! If [`read_replies`] returns `None` at once, a lone acquire takes 1.4 times as long. From four
//! threads on it gains nothing.

use std::cell::RefCell;
use std::future::Future;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker, ready};

use async_io::Async;
use futures_util::future::Either;
use futures_util::io::AsyncRead;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::tasks;

/// How long the reader waits for a reply. After that the gain is too small to keep other callers
/// from reading.
const REPLY_TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 20_000_000,
};

/// How often the reader waits at most. A caller that waits for a taken resource must not go on
/// serving other callers.
const MAX_WAITS: usize = 8;

static HAS_READER: AtomicBool = AtomicBool::new(false);

/// Empty until the process has file descriptors for it. Meanwhile the background thread reads all
/// replies.
static WAKER: OnceLock<Arc<ReaderWaker>> = OnceLock::new();

thread_local! {
    /// On the reader's thread: the sockets that were empty, each with the task that waits for it.
    static AWAITED: RefCell<Option<Vec<Awaited>>> = const { RefCell::new(None) };
}

/// A socket that was empty, and the task that waits for its bytes.
struct Awaited {
    socket: Socket,
    task: Waker,
}

/// Polls the future, and reads replies while it waits for them. Returns `None` if the future waits
/// for something else, or for long, or if another caller is the reader. The caller must then poll
/// it again.
pub(super) fn read_replies<T>(mut future: Pin<&mut dyn Future<Output = T>>) -> Option<T> {
    let reader = Reader::try_new()?;
    let waker = Waker::from(Arc::clone(reader.0));

    for _ in 0..MAX_WAITS {
        let previous = reader.0.state.swap(AWAKE, Ordering::AcqRel);
        if previous == WOKEN
            && let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker))
        {
            return Some(output);
        }

        // The tasks run after the borrow has ended, because they add their sockets again.
        let readable = AWAITED.with_borrow_mut(|awaited| reader.wait(awaited.as_mut()?))?;
        for task in readable {
            tasks::wake_here(task);
        }
    }
    None
}

/// The half of a connection from which replies are read.
#[derive(Clone)]
pub(super) enum Socket {
    Tcp(Arc<Async<TcpStream>>),
    Unix(Arc<Async<UnixStream>>),
}

impl Socket {
    pub(super) fn new(
        stream: Either<impl Into<Arc<Async<TcpStream>>>, impl Into<Arc<Async<UnixStream>>>>,
    ) -> Self {
        match stream {
            Either::Left(stream) => Self::Tcp(stream.into()),
            Either::Right(stream) => Self::Unix(stream.into()),
        }
    }

    fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => stream.poll_readable(cx),
            Self::Unix(stream) => stream.poll_readable(cx),
        }
    }

    /// Adds the socket to those that this thread waits for. Returns false if this thread is not the
    /// reader.
    fn await_here(&self, waker: &Waker) -> bool {
        let is_added = AWAITED.try_with(|awaited| match &mut *awaited.borrow_mut() {
            Some(awaited) => {
                awaited.push(Awaited {
                    socket: self.clone(),
                    task: waker.clone(),
                });
                true
            }
            None => false,
        });
        is_added.unwrap_or(false)
    }

    /// Lets the reactor wake the task when the socket has bytes, also if they have arrived already.
    fn await_in_reactor(&self, waker: &Waker) {
        let mut context = Context::from_waker(waker);

        // `Ready` reports an earlier event, and registers nothing. So it takes a second poll.
        for _ in 0..2 {
            if self.poll_readable(&mut context).is_pending() {
                return;
            }
        }
        // The socket is readable again and nothing is registered, so the task must read now.
        waker.wake_by_ref();
    }
}

impl AsyncRead for Socket {
    /// Reads from the socket. If it is empty, the reader waits for it if this is the reader's
    /// thread, and the reactor otherwise.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let read = match &*self {
                Self::Tcp(stream) => stream.get_ref().read(buffer),
                Self::Unix(stream) => stream.get_ref().read(buffer),
            };
            let is_empty = matches!(&read, Err(error) if error.kind() == io::ErrorKind::WouldBlock);
            if !is_empty {
                return Poll::Ready(read);
            }

            if self.await_here(cx.waker()) {
                return Poll::Pending;
            }
            ready!(self.poll_readable(cx))?;
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(stream) => stream.as_fd(),
            Self::Unix(stream) => stream.as_fd(),
        }
    }
}

/// Makes this thread the reader until it is dropped.
struct Reader(&'static Arc<ReaderWaker>);

impl Reader {
    /// Makes this thread the reader. Returns `None` if another one is, or the waker cannot be made.
    fn try_new() -> Option<Self> {
        // The variable is gone if the destructor of another thread-local variable releases a lease.
        AWAITED.try_with(|_| ()).ok()?;

        let waker = match WAKER.get() {
            Some(waker) => waker,
            None => {
                let new = ReaderWaker::new().ok()?;
                WAKER.get_or_init(|| Arc::new(new))
            }
        };

        HAS_READER
            .compare_exchange(false, true, Ordering::Acquire, Ordering::Relaxed)
            .ok()?;
        AWAITED.set(Some(Vec::new()));
        // The future gets its first poll without a wake-up.
        waker.state.store(WOKEN, Ordering::Release);
        Some(Self(waker))
    }

    /// Waits until the future is woken or sockets have bytes. Takes these sockets out, and returns
    /// their tasks. Returns `None` if there is no socket, at the timeout, and after a signal.
    fn wait(&self, awaited: &mut Vec<Awaited>) -> Option<Vec<Waker>> {
        let ReaderWaker {
            state, receiver, ..
        } = &**self.0;
        // No reply is expected here, so the reader has nothing to gain by going on.
        if awaited.is_empty() {
            return None;
        }

        let asleep = state.compare_exchange(AWAKE, ASLEEP, Ordering::AcqRel, Ordering::Acquire);
        if asleep.is_err() {
            // The future was woken since its last poll. No task is to run, but the caller stays the
            // reader and polls it.
            return Some(Vec::new());
        }

        // The socket of the waker comes last.
        let sockets = awaited
            .iter()
            .map(|awaited| awaited.socket.as_fd())
            .chain([receiver.as_fd()]);
        let mut polled: Vec<_> = sockets
            .map(|socket| PollFd::from_borrowed_fd(socket, PollFlags::IN))
            .collect();

        let count = poll(&mut polled, Some(&REPLY_TIMEOUT));
        // Fails if the future was woken.
        let _ = state.compare_exchange(ASLEEP, AWAKE, Ordering::AcqRel, Ordering::Acquire);
        if matches!(count, Ok(0) | Err(_)) {
            return None;
        }

        let mut ready: Vec<bool> = polled
            .iter()
            .map(|socket| !socket.revents().is_empty())
            .collect();
        let is_woken = ready.pop()?;
        if is_woken {
            // Discard the bytes that the waker has written. One that stays only ends the next wait
            // early.
            let _ = (&*receiver).read(&mut [0; 64]);
        }

        let mut ready = ready.into_iter();
        let readable = awaited.extract_if(.., |_| ready.next() == Some(true));
        Some(readable.map(|awaited| awaited.task).collect())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        HAS_READER.store(false, Ordering::Release);
        for Awaited { socket, task } in AWAITED.take().unwrap_or_default() {
            socket.await_in_reactor(&task);
        }
    }
}

/// The waker of the reader's future. It ends a wait for sockets by writing to one.
struct ReaderWaker {
    state: AtomicU8,
    sender: UnixStream,
    receiver: UnixStream,
}

/// The reader runs, and its future has not been woken since its last poll.
const AWAKE: u8 = 0;
/// The reader waits for sockets.
const ASLEEP: u8 = 1;
/// The future must be polled.
const WOKEN: u8 = 2;

impl ReaderWaker {
    fn new() -> io::Result<Self> {
        let (sender, receiver) = UnixStream::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        Ok(Self {
            state: AtomicU8::new(AWAKE),
            sender,
            receiver,
        })
    }
}

impl Wake for ReaderWaker {
    fn wake(self: Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == ASLEEP {
            // A full socket ends the wait too.
            let _ = (&self.sender).write(&[0]);
        }
    }
}

#[cfg(test)]
#[path = "reader_tests.rs"]
mod tests;
