//! Passes the pipes for orders and reports to the guardian.
//!
//! Safe code cannot take over an inherited descriptor by its number, unless there is a `/proc`. So
//! the guardian starts with a socket as its standard input, and receives the pipes and the real
//! standard input through that.

use std::io::{self, IoSlice, IoSliceMut, PipeReader, PipeWriter};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::io::{Errno, FdFlags, fcntl_setfd, ioctl_fionbio};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::stdio::{dup2_stdin, stdin};

/// Returns the standard input for the guardian.
pub(crate) fn send(orders: PipeReader, reports: PipeWriter) -> io::Result<OwnedFd> {
    let (sender, receiver) = UnixStream::pair()?;

    let descriptors = [stdin(), orders.as_fd(), reports.as_fd()];
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));

    // Descriptors can be sent only together with at least one byte.
    sendmsg(
        sender,
        &[IoSlice::new(&[0])],
        &mut control,
        SendFlags::empty(),
    )?;
    Ok(receiver.into())
}

/// Restores the standard input, and returns the pipes. They do not block, and the command does not
/// inherit them.
pub(super) fn receive() -> io::Result<(PipeReader, PipeWriter)> {
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        stdin(),
        &mut [IoSliceMut::new(&mut [0])],
        &mut control,
        RecvFlags::empty(),
    )?;

    let descriptors = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    };
    // The system leaves out those for which this process has no room.
    let [input, orders, reports] =
        <[OwnedFd; 3]>::try_from(descriptors).map_err(|_| Errno::MFILE)?;

    dup2_stdin(input)?;
    for pipe in [&orders, &reports] {
        fcntl_setfd(pipe, FdFlags::CLOEXEC)?;
        let non_blocking = true;
        ioctl_fionbio(pipe, non_blocking)?;
    }
    Ok((orders.into(), reports.into()))
}

const SPACE: usize = rustix::cmsg_space!(ScmRights(3));
