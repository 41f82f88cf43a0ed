//! The channel between `ticketing lock` and its supervisor, and that between the supervisor and the
//! process that becomes the command. Each [`Update`] goes down, and a [`Report`] comes up. Before
//! that, the supervisor may send the [`Leftovers`] that a slow shutdown waits for.
//!
//! Handles: a command that keeps running because its supervisor believes in a renewal that did not
//! happen. The supervisor only acts on the last deadline that it received. A message is an instant
//! on the machine's clocks and is sent after the server confirmed the renewal, so one that is late
//! or lost can only end the command early. Neither side blocks.
//!
//! Handles: *a TERM to both processes,* as from `pkill`. The kernel merges equal signals that are
//! pending, so the supervisor could not tell a forwarded one from a stranger's, which it ignores.
//! So signals are forwarded as messages.
//!
//! The channel is a pair of datagram sockets without a name, so no other process can write to it.
//! The child gets its end as standard input, and the real standard input in the first message. The
//! command therefore inherits no additional descriptor.

use std::fmt::{self, Display};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::str::FromStr;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recv, recvmsg, sendmsg,
};
use rustix::process::Signal;
use tokio::io::Interest;

use super::clock::SharedInstant;
use super::leftovers::Leftovers;
use super::stop_signal;

/// More than the longest report has.
const MESSAGE_BYTES_MAX: usize = 2048;

/// A message to the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Update {
    /// The lease now ends then.
    LeaseEnd(SharedInstant),
    /// The terminal has sent this signal to its foreground group.
    Typed(Signal),
    /// The command is to get this signal.
    Forwarded(Signal),
}

impl Display for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaseEnd(instant) => write!(f, "{instant}"),
            Self::Typed(signal) => write!(f, "typed {}", signal.as_raw()),
            Self::Forwarded(signal) => write!(f, "forwarded {}", signal.as_raw()),
        }
    }
}

impl FromStr for Update {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(' ') {
            Some(("typed", signal)) => stop_signal::parse(signal).map(Self::Typed),
            Some(("forwarded", signal)) => stop_signal::parse(signal).map(Self::Forwarded),
            _ => text.parse().map(Self::LeaseEnd),
        }
    }
}

/// How a command came to its exit code. The code alone cannot tell, because a command may use any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli::locks) enum Ending {
    /// It never ran: it could not be executed, or too little of the lease was left.
    NotStarted,
    /// It exited by itself.
    Exited,
    /// A signal ended it, and the end of the lease was not the reason.
    Signalled,
    /// It was stopped because the lease ended or its supervisor was killed.
    Stopped,
}

/// The supervisor's last message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) ending: Ending,
    /// The processes that outlasted the command and were killed.
    pub(super) killed: Leftovers,
    /// Those that could not be killed.
    pub(super) survivors: Leftovers,
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}\t{}\t{}", self.ending, self.killed, self.survivors)
    }
}

impl FromStr for Report {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        use Ending::{Exited, NotStarted, Signalled, Stopped};
        let [ending, killed, survivors] = text.split('\t').collect::<Vec<_>>()[..] else {
            return Err(());
        };
        let mut all = [NotStarted, Exited, Signalled, Stopped].into_iter();
        Ok(Self {
            ending: all.find(|one| format!("{one:?}") == ending).ok_or(())?,
            killed: killed.parse()?,
            survivors: survivors.parse()?,
        })
    }
}

/// One end of a channel.
pub(super) struct Channel {
    socket: UnixDatagram,
    /// The parent keeps the child's end open too. Linux discards a socket's unread messages when
    /// it sends to a closed peer, so a renewal could otherwise erase the child's last report.
    _childs_end: Option<UnixDatagram>,
}

impl Channel {
    /// Opens a channel that passes `stdin` on. Returns this end, and the child's standard input.
    pub(super) fn open(stdin: impl AsFd) -> io::Result<(Self, Stdio)> {
        let (ours, theirs) = UnixDatagram::pair()?;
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
        let channel = Self {
            socket: ours,
            _childs_end: Some(theirs.try_clone()?),
        };
        Ok((channel, OwnedFd::from(theirs).into()))
    }

    /// Takes the channel from standard input. Returns it, and the standard input for the command.
    pub(super) fn from_stdin() -> io::Result<(Self, OwnedFd)> {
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
        Ok((
            Self {
                socket,
                _childs_end: None,
            },
            stdin,
        ))
    }

    pub(super) fn send(&self, message: impl Display) {
        // It fails if the other process no longer reads and its queue is full.
        let _ = self.socket.send(message.to_string().as_bytes());
    }

    /// Waits for a message, and returns it if it is a `T`. It stays unread.
    pub(super) async fn peek<T: FromStr>(&self) -> Option<T> {
        let socket = tokio::net::UnixDatagram::from_std(self.socket.try_clone().ok()?).ok()?;
        let mut buffer = [0; MESSAGE_BYTES_MAX];
        let peeked = socket.async_io(Interest::READABLE, || {
            Ok(recv(&socket, &mut buffer, RecvFlags::PEEK)?)
        });
        let (length, _) = peeked.await.ok()?;
        std::str::from_utf8(&buffer[..length]).ok()?.parse().ok()
    }

    /// Returns the newest message, if any has arrived since the last call.
    pub(super) fn newest<T: FromStr + PartialEq>(&self) -> Option<T> {
        self.receive().pop()
    }

    /// Returns the messages that have arrived since the last call, oldest first. Equal ones are
    /// merged, as the kernel merges signals, or a flood of those would crowd out the renewals.
    pub(super) fn receive<T: FromStr + PartialEq>(&self) -> Vec<T> {
        let (mut buffer, mut messages) = ([0; MESSAGE_BYTES_MAX], Vec::new());
        while let Ok(length @ 1..) = self.socket.recv(&mut buffer) {
            let text = std::str::from_utf8(&buffer[..length]).ok();
            if let Some(message) = text.and_then(|text| text.parse().ok()) {
                messages.retain(|earlier| *earlier != message);
                messages.push(message);
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::super::process_table::Process;
    use super::*;

    #[test]
    fn a_report_fits_into_a_message_whatever_the_programs_are_called() {
        let process = |id: u8| Process {
            name: format!("\t{}{}", "\x1b".repeat(13), char::from(id)),
            ..Process::sample(id.into(), 1, 1)
        };
        let leftovers = Leftovers::new(&(1..100).map(process).collect::<Vec<_>>());
        let report = Report {
            ending: Ending::Signalled,
            killed: leftovers.clone(),
            survivors: leftovers,
        };
        let text = report.to_string();
        assert!(text.len() < MESSAGE_BYTES_MAX && !text.contains(['\x1b', '\n']));
        assert_eq!(text.parse(), Ok(report));
    }

    #[test]
    fn equal_signals_are_merged_and_no_other_update_is_lost() {
        let (socket, theirs) = UnixDatagram::pair().unwrap();
        theirs.set_nonblocking(true).unwrap();
        let [ours, theirs] = [socket, theirs].map(|socket| Channel {
            socket,
            _childs_end: None,
        });
        let [reload, stop] = [Signal::HUP, Signal::TERM].map(Update::Forwarded);
        let typed = Update::Typed(Signal::INT);
        let renewal = Update::LeaseEnd(SharedInstant::now());
        for update in [reload, renewal, reload, stop, typed, reload] {
            ours.send(update);
        }
        assert_eq!(theirs.receive::<Update>(), [renewal, stop, typed, reload]);
    }

    #[test]
    fn a_report_survives_a_renewal_that_is_sent_after_the_child_has_ended() {
        let (channel, stdin) = Channel::open(io::stdin()).unwrap();
        let mut child = std::process::Command::new("sh");
        child
            .args(["-c", "printf 'Exited\\t2 sh\\t0 ' >&0"])
            .stdin(stdin);
        assert!(child.status().unwrap().success());
        drop(child);
        channel.send("a renewal");
        let report: Report = channel.newest().unwrap();
        assert_eq!((report.ending, report.killed.count), (Ending::Exited, 2));
    }
}
