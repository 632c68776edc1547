//! Sends commands over a stream and reads the replies, without the `redis` crate's client.
//!
//! On a connection of that client, each command passes a channel to a task, and each reply another
//! one back. Only TLS and push messages need that. If all connections are such, 64 callers on one
//! node get 27 % fewer leases.

mod decoder;
mod fast_path;
mod requests;

#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::{fmt, io};

use futures_util::TryFutureExt as _;
use redis::{RedisResult, Value};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::decoder::ReplyDecoder;
use self::requests::{StreamRequests, Taken};
use super::traits::Connection;
use crate::redis::codec::PackedPipeline;
use crate::runtime::fork::ProcessLocal;
use crate::runtime::lock;

/// A connection to one server over a stream on which the handshake is done.
///
/// It has no task. A caller writes its commands itself, on its own thread. Callers that wait for
/// replies take turns reading: one of them reads and wakes the others. In a forked child, all calls
/// fail.
#[derive(Clone)]
pub struct StreamConnection(Arc<ProcessLocal<SharedStream>>);

impl StreamConnection {
    /// Makes a connection from the two halves of a stream. The sink must send bytes without being
    /// flushed.
    pub fn new(
        source: impl AsyncRead + Send + Unpin + 'static,
        sink: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        Self(Arc::new(ProcessLocal::new(SharedStream {
            writing: Mutex::new(Writing {
                sink: Box::new(sink),
                unwritten: Vec::new(),
            }),
            write_blocked: AtomicBool::new(false),
            reading: Mutex::new(Reading {
                source: Box::new(source),
                replies: ReplyDecoder::new(),
            }),
            read_count: AtomicU64::new(0),
            requests: Mutex::default(),
        })))
    }
}

impl Connection for StreamConnection {
    fn call(
        &self,
        command: redis::Cmd,
    ) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        StreamCall::new(self, PackedPipeline::of(&command))
            .map_ok(|mut values| values.pop().unwrap_or(Value::Nil))
    }

    fn call_all(
        &self,
        commands: PackedPipeline,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> + Send + 'static {
        StreamCall::new(self, commands)
    }

    fn write_without_runtime(&self, commands: PackedPipeline) {
        // A call would read first, which fails without the runtime.
        if let Some(stream) = self.0.get() {
            let cx = &mut Context::from_waker(Waker::noop());
            stream.write(lock(&stream.writing), commands.as_bytes(), cx);
        }
    }
}

impl fmt::Debug for StreamConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamConnection").finish_non_exhaustive()
    }
}

struct SharedStream {
    writing: Mutex<Writing>,
    /// There are bytes that the sink has not accepted yet.
    write_blocked: AtomicBool,
    reading: Mutex<Reading>,
    /// The number of reads so far. When more bytes arrive, the source wakes only the task that read
    /// last.
    read_count: AtomicU64,
    requests: Mutex<StreamRequests>,
}

struct Writing {
    sink: Box<dyn AsyncWrite + Send + Unpin>,
    unwritten: Vec<u8>,
}

struct Reading {
    source: Box<dyn AsyncRead + Send + Unpin>,
    replies: ReplyDecoder,
}

/// When a read stops.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadUntil {
    /// When the source has no more bytes. It wakes the current task for the next ones.
    Pending,
    /// Also as soon as no caller waits for a reply.
    AllAnswered,
}

impl SharedStream {
    /// Writes a request and returns its number. After an error, nothing was written.
    fn request(&self, commands: &PackedPipeline, cx: &mut Context<'_>) -> RedisResult<u64> {
        // Nothing is read while the connection is idle, so it may have closed unnoticed. This read
        // finds that out, and `add` then fails before anything is written.
        let mut own_read = None;
        if !lock(&self.requests).has_unanswered() {
            own_read = Some(self.read(cx, ReadUntil::Pending));
            self.wake();
        }

        // The write lock keeps requests in the order in which they are written.
        let writing = lock(&self.writing);
        let added = lock(&self.requests).add(commands.len(), cx.waker())?;
        self.write(writing, commands.as_bytes(), cx);

        // The source wakes only the task that has read last. If that is another one, which waits
        // for no reply, this task takes over.
        if added.is_only_waiter {
            let has_read_last = own_read == Some(self.read_count.load(Ordering::Relaxed));
            if !has_read_last {
                self.read(cx, ReadUntil::AllAnswered);
            }
        }

        // This may wake the current task, if its reply has already arrived.
        self.wake();
        Ok(added.number)
    }

    /// Writes as much as the sink accepts, and keeps the rest. Call [`wake`](Self::wake)
    /// afterwards.
    fn write(&self, mut writing: MutexGuard<'_, Writing>, more: &[u8], cx: &mut Context<'_>) {
        let Writing { sink, unwritten } = &mut *writing;

        // Bytes that are left from an earlier write go first. Without any, `more` needs no copy.
        let has_backlog = !unwritten.is_empty();
        let bytes = if has_backlog {
            unwritten.extend_from_slice(more);
            &unwritten[..]
        } else {
            more
        };
        let mut written = 0;
        let mut broken = None;
        while written < bytes.len() && broken.is_none() {
            match Pin::new(&mut *sink).poll_write(cx, bytes.get(written..).unwrap_or_default()) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => broken = Some(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(count)) => written += count,
                Poll::Ready(Err(error)) => broken = Some(error),
            }
        }

        if has_backlog {
            unwritten.drain(..written);
        } else {
            unwritten.extend_from_slice(more.get(written..).unwrap_or_default());
        }
        self.write_blocked
            .store(!unwritten.is_empty(), Ordering::Relaxed);
        drop(writing);

        if let Some(error) = broken {
            lock(&self.requests).end(error.into());
        }
    }

    /// Reads the replies that have arrived, and returns the number of this read. Call
    /// [`wake`](Self::wake) afterwards.
    fn read(&self, cx: &mut Context<'_>, until: ReadUntil) -> u64 {
        let mut reading = lock(&self.reading);
        // Counted before the requests are checked, so that a task that adds one later notices this
        // read.
        let read_number = self.read_count.fetch_add(1, Ordering::Relaxed) + 1;

        if let Err(error) = self.read_replies(&mut reading, cx, until) {
            // Still under the read lock: no other task may read on after this error.
            lock(&self.requests).end(error);
        }
        drop(reading);
        read_number
    }

    /// Reads from the source, and assigns the replies to their requests. An error ends the
    /// connection.
    #[inline]
    fn read_replies(
        &self,
        reading: &mut Reading,
        cx: &mut Context<'_>,
        until: ReadUntil,
    ) -> RedisResult<()> {
        for _ in 0..MAX_READS {
            let mut room = ReadBuf::new(reading.replies.room());
            match Pin::new(&mut reading.source).poll_read(cx, &mut room) {
                Poll::Pending => return Ok(()),
                Poll::Ready(result) => result?,
            }

            let count = room.filled().len();
            if count == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            reading.replies.add(count);

            let mut requests = lock(&self.requests);
            requests.dispatch_replies(&mut reading.replies)?;
            if until == ReadUntil::AllAnswered && !requests.has_unanswered() {
                return Ok(());
            }
        }

        // Yield, so that a server that sends without end does not block other tasks.
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Wakes the callers that have their result. No lock is held while a waker runs.
    fn wake(&self) {
        loop {
            let next = lock(&self.requests).next_ready();
            match next {
                Some(waker) => waker.wake(),
                None => return,
            }
        }
    }
}

/// The future of one request. It writes the commands when it is first polled.
struct StreamCall {
    stream: Arc<ProcessLocal<SharedStream>>,
    step: CallStep,
}

enum CallStep {
    Send(PackedPipeline),
    Wait(u64),
    Done,
}

impl StreamCall {
    fn new(connection: &StreamConnection, commands: PackedPipeline) -> Self {
        Self {
            stream: Arc::clone(&connection.0),
            step: CallStep::Send(commands),
        }
    }
}

impl Future for StreamCall {
    type Output = RedisResult<Vec<Value>>;

    /// Writes the commands at the first poll. Each later one takes the replies, or reads for all
    /// callers.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { stream, step } = &mut *self;
        let stream = stream.get().ok_or_else(|| {
            io::Error::other("the connection belongs to the parent of this process")
        })?;

        let number = match std::mem::replace(step, CallStep::Done) {
            CallStep::Send(commands) if commands.is_empty() => return Poll::Ready(Ok(Vec::new())),
            CallStep::Send(commands) => {
                *step = CallStep::Wait(stream.request(&commands, cx)?);
                return Poll::Pending;
            }
            CallStep::Wait(number) => number,
            CallStep::Done => return Poll::Pending,
        };

        // This adds no bytes, and writes those that the sink has not accepted before.
        if stream.write_blocked.load(Ordering::Relaxed) {
            stream.write(lock(&stream.writing), &[], cx);
        }

        // Another caller may have read the replies already.
        let mut taken = lock(&stream.requests).take(number, cx.waker());
        if matches!(taken, Taken::Pending { .. }) {
            stream.read(cx, ReadUntil::AllAnswered);
            // Two statements, because the first result must be dropped outside of the lock.
            let again = lock(&stream.requests).take(number, cx.waker());
            taken = again;
        }
        stream.wake();

        let Taken::Ready(replies) = taken else {
            *step = CallStep::Wait(number);
            return Poll::Pending;
        };

        // This call stops reading, so another one that waits must continue. If that belongs to the
        // same task, it needs no wake-up: the task is running, and is expected to poll it next.
        let next = lock(&stream.requests)
            .next_reader()
            .filter(|next| !next.will_wake(cx.waker()))
            .cloned();
        if let Some(next) = next {
            next.wake();
        }
        Poll::Ready(replies)
    }
}

impl Drop for StreamCall {
    fn drop(&mut self) {
        let CallStep::Wait(number) = self.step else {
            return;
        };
        let Some(stream) = self.stream.get() else {
            return;
        };

        // This task may have been the one that reads, so the next one that waits is woken.
        let next = {
            let mut requests = lock(&stream.requests);
            requests.cancel(number);
            requests.next_reader().cloned()
        };
        if let Some(next) = next {
            next.wake();
        }
    }
}

/// The most reads from the source before other tasks get to run.
const MAX_READS: usize = 16;
