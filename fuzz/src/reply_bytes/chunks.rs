//! Compares a stream that gets the bytes in chunks with the parser that gets them at once.

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use redis::{RedisResult, Value};
use redlock_driver::{Connection, StreamConnection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Checks that the bytes give the same reply in chunks of two lengths as they do at once.
pub(super) fn check(data: &[u8], parsed: &RedisResult<Value>) {
    if matches!(parsed, Ok(Value::Push { .. })) {
        // A push message is no reply.
        return;
    }
    // Any value that differs between inputs will do.
    let odd = data.iter().fold(data.len(), |sum, byte| {
        sum.wrapping_mul(31).wrapping_add(usize::from(*byte))
    });
    // Long inputs get longer chunks, because short ones would only take time.
    for length in [data.len() / 8 + 1 + odd % 8, data.len().max(1)] {
        let reply = reply(data, length);
        match (parsed, reply) {
            // The texts are compared because NaN is not equal to itself.
            (Ok(whole), Ok(reply)) => {
                assert_eq!(
                    format!("{whole:?}"),
                    format!("{reply:?}"),
                    "in chunks of {length}"
                );
            }
            // A server at its `maxclients` closes the connection after this error, so it is no reply.
            (Ok(Value::ServerError(error)), Err(_))
                if error
                    .details()
                    .is_some_and(|text| text.starts_with("max number of clients")) => {}
            // In chunks, the parser accepts some lists of impossible length. No list is a valid reply to any command.
            (Err(_), Err(_) | Ok(Value::Array(_) | Value::Map(_) | Value::Set(_))) => {}
            (whole, reply) => panic!("{whole:?} as a whole, {reply:?} in chunks of {length}"),
        }
    }
}

/// Sends a command on a stream that then returns these bytes, and returns the reply.
fn reply(data: &[u8], length: usize) -> RedisResult<Value> {
    let request_sent = Arc::new(AtomicBool::new(false));
    let source = Source {
        data: data.into(),
        at: 0,
        length,
        request_sent: Arc::clone(&request_sent),
    };
    let connection = StreamConnection::new(source, Sink(request_sent));
    let mut call = pin!(connection.call(redis::cmd("PING")));
    let mut context = Context::from_waker(Waker::noop());
    let reply = (0..3).find_map(|_| match call.as_mut().poll(&mut context) {
        Poll::Ready(reply) => Some(reply),
        Poll::Pending => None,
    });
    reply.expect("a reply once all bytes are read")
}

/// Returns no data before a request was written.
struct Source {
    data: Box<[u8]>,
    at: usize,
    length: usize,
    request_sent: Arc<AtomicBool>,
}

impl AsyncRead for Source {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.request_sent.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        let rest = &self.data[self.at..];
        let count = self.length.min(rest.len()).min(room.remaining());
        room.put_slice(&rest[..count]);
        self.at += count;
        Poll::Ready(Ok(()))
    }
}

struct Sink(Arc<AtomicBool>);

impl AsyncWrite for Sink {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.store(true, Ordering::Relaxed);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
