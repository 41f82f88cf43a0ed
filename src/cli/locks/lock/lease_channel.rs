//! The channel on which `ticketing lock --renew` sends each new end of the lease to its supervisor.
//!
//! Fault answered: a command that keeps running because its supervisor believes in a renewal that
//! did not happen. The supervisor only acts on the last deadline that it received. A message is
//! an instant on the machine's clocks and is sent after the server confirmed the renewal, so one
//! that is late or lost can only end the command early. Neither side blocks.
//!
//! The channel is a pair of datagram sockets without a name, so no other process can write to it.
//! The supervisor gets its end as standard input, and the real standard input in the first
//! message. The command therefore inherits no additional descriptor.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

use super::clock::SharedInstant;

/// More than the text of an instant has.
const MESSAGE_BYTES_MAX: usize = 64;

/// The end of `ticketing lock`.
pub(super) struct LeaseSender(UnixDatagram);

impl LeaseSender {
    /// Opens a channel. Returns this end, and the standard input for the supervisor.
    pub(super) fn open() -> io::Result<(Self, Stdio)> {
        let (ours, theirs) = UnixDatagram::pair()?;
        let stdin = io::stdin();
        let descriptors = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        sendmsg(
            &ours,
            &[IoSlice::new(b"0")],
            &mut control,
            SendFlags::empty(),
        )?;
        ours.set_nonblocking(true)?;
        Ok((Self(ours), OwnedFd::from(theirs).into()))
    }

    pub(super) fn send(&self, lease_end: SharedInstant) {
        // It fails if the supervisor has ended, or is stopped and its queue is full.
        let _ = self.0.send(lease_end.to_string().as_bytes());
    }
}

/// The end of the supervisor.
pub(super) struct LeaseReceiver(UnixDatagram);

impl LeaseReceiver {
    /// Takes the channel from standard input. Returns it, and the standard input for the command.
    pub(super) fn from_stdin() -> io::Result<(Self, Stdio)> {
        let socket = UnixDatagram::from(io::stdin().as_fd().try_clone_to_owned()?);
        socket.set_nonblocking(true)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut byte = [0];
        let buffers = &mut [IoSliceMut::new(&mut byte)];
        recvmsg(&socket, buffers, &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let stdin = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        let stdin =
            stdin.ok_or_else(|| io::Error::other("its standard input was not passed on"))?;
        Ok((Self(socket), stdin.into()))
    }

    /// Returns the newest end of the lease, if any has arrived since the last call.
    pub(super) fn newest(&self) -> Option<SharedInstant> {
        let (mut buffer, mut newest) = ([0; MESSAGE_BYTES_MAX], None);
        while let Ok(length @ 1..) = self.0.recv(&mut buffer) {
            let text = std::str::from_utf8(&buffer[..length]).ok();
            newest = text.and_then(|text| text.parse().ok()).or(newest);
        }
        newest
    }
}
