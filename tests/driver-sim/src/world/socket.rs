//! The client's end of a connection, as a stream of bytes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::digest::Traffic;
use super::handle::World;
use super::link::LinkKind;

/// Closes the connection when its last clone is dropped.
#[derive(Clone)]
pub(super) struct Socket(Arc<Open>);

struct Open {
    world: World,
    link: usize,
}

impl Socket {
    pub(super) fn link(&self) -> usize {
        self.0.link
    }

    pub(super) fn open(
        world: &World,
        client: usize,
        server: usize,
        kind: LinkKind,
    ) -> io::Result<Self> {
        let link = world.state().open(client, server, kind)?;
        Ok(Self(Arc::new(Open {
            world: world.clone(),
            link,
        })))
    }

    pub(super) fn is_reset(&self) -> bool {
        self.0.world.state().links[self.0.link].is_reset
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let state = &mut *self.0.world.state();
        let link = &mut state.links[self.0.link];
        let mut count = link.unread.len().min(room.remaining());
        if count == 0 && !link.is_reset {
            link.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if count == 0 && state.choices.one_in(2) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if count > 0 && state.scenario.splits_bytes {
            count = count.min(1 + state.choices.below(2 * count));
        }
        if count > 0 {
            link.read_at = state.now;
        }
        room.put_slice(link.unread.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.world.state();
        if state.links[self.0.link].is_reset {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let mut count = bytes.len();
        if count > 0 && state.scenario.splits_bytes {
            if state.choices.one_in(4) {
                drop(state);
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            count = count.min(1 + state.choices.below(2 * count));
        }
        state.write(self.0.link, &bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let mut state = self.world.state();
        state.record(self.link, &Traffic::Close);
        state.note_link(self.link, format_args!("closed"));
        state.links[self.link].closed_by_client = true;
        state.links[self.link].reader = None;

        // If a connection was cut before it served anything, the client counts it as a failed dial
        // when it finds that out, and may pause.
        let link = &state.links[self.link];
        if link.is_cut && !link.has_served {
            let (client, node, now) = (link.client, link.node, state.now);
            state.disturb(client, node, now);
        }
    }
}
