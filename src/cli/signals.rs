//! The signals that ask a process to do something, and whether the terminal has sent them.
//!
//! A signal of the terminal (Ctrl-C) reaches the whole job by itself and must not be passed on to
//! it a second time: many programs take a second one for impatience.
//!
//! A signal that was ignored when the process started stays ignored (`nohup`, and shells do it to
//! background jobs): it is not delivered.
//!
//! Handles: *a signal that has arrived, but is overlooked on a busy host.* `once` would record an
//! interrupted run as a success. So [`Signals`] reads what the handler has stored, with no thread
//! in between that might not have run yet. The runtime's other threads block the signals, because
//! they could be preempted in the handler. So it runs on the thread that decides, and
//! [`Signals::pending`] knows of every earlier signal.
//!
//! Handles: *a script that continues after Ctrl-C.* bash stops a script only if the program that it
//! waits for has died of the INT. So after its cleanup, this process does that in place of exiting
//! 130, which a shell reports as the same code. An INT from a program still gives an exit: Python
//! would otherwise see -2, and systemd would count it as a success.

use std::collections::VecDeque;
use std::io;

use nix::sys::signal::{SigSet, Signal as NixSignal};
use rustix::process::{Signal, getpid};
use signal_hook::consts::signal as number;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::origin::WithOrigin;
use signal_hook::low_level::emulate_default_handler;
use signal_hook::low_level::siginfo::{Cause, Origin};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::coop::consume_budget;

use super::error::CliError;
use super::exit::signal_code;

/// The signals that people and service managers send; each ends a process that does not handle it.
pub(super) const REQUESTS: [Signal; 6] = [
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
];

/// How many signals are queued. Repetitions beyond that may be dropped, as the kernel does too.
const QUEUED_MAX: usize = 64;

/// One signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Received {
    pub(super) signal: Signal,
    /// True if the kernel itself sent it: for these signals that is the terminal.
    pub(super) by_kernel: bool,
}

impl Received {
    fn from_origin(origin: Origin) -> Option<Self> {
        Some(Self {
            signal: Signal::from_named_raw(origin.signal)?,
            by_kernel: origin.cause == Cause::Kernel,
        })
    }

    /// Returns false for the signals whose meaning is the command's own.
    pub(super) fn asks_to_stop(self) -> bool {
        ![Signal::USR1, Signal::USR2].contains(&self.signal)
    }

    /// Returns the exit code of a call that this signal cancels.
    pub(super) fn exit_code(self) -> u8 {
        signal_code(self.signal.as_raw())
    }
}

/// Catches `signals` from now on, and calls `wake` after each, on a thread of its own.
pub(super) fn wake_on(signals: &[Signal], wake: impl Fn() + Send + 'static) -> io::Result<()> {
    let mut caught = signal_hook::iterator::Signals::new(not_ignored(signals)?)?;
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(move || caught.forever().for_each(|_| wake()))?;
    Ok(())
}

/// Leaves [`REQUESTS`] and CHLD to the other threads. This one must then start no process, which
/// would inherit the mask.
pub(super) fn block_in_this_thread() {
    // Not all signals: a blocked SEGV would hide the message about a stack overflow.
    let caught = REQUESTS.into_iter().chain([Signal::CHILD]);
    let mask: SigSet = caught
        .filter_map(|signal| NixSignal::try_from(signal.as_raw()).ok())
        .collect();
    // It fails only for an unknown operation.
    let _ = mask.thread_block();
}

/// Returns the numbers of those `signals` that this process should catch.
fn not_ignored(signals: &[Signal]) -> io::Result<impl Iterator<Item = i32>> {
    // Without `/proc`, every signal counts as not ignored.
    let status = match cfg!(target_os = "linux") {
        true => std::fs::read_to_string("/proc/self/status")?,
        false => String::new(),
    };
    let numbers = signals.iter().map(|signal| signal.as_raw());
    // A process whose children are ignored can't wait for them.
    Ok(numbers.filter(move |&signal| signal == number::SIGCHLD || !is_ignored(&status, signal)))
}

/// Lets this process wait for its children even if its parent ignores its own: that is inherited,
/// and the kernel then drops a child together with its exit code.
pub(super) fn stop_ignoring_children() -> io::Result<()> {
    // Always, because gVisor does not show what is ignored. A signal that is caught stays caught.
    signal(SignalKind::child()).map(drop)
}

/// Ends this process by INT. It returns only in process 1, which is immune to its own signals.
pub(super) fn die_of_interrupt() {
    // There the emulation would abort.
    if !getpid().is_init() {
        // It fails only for an unknown signal.
        let _ = emulate_default_handler(number::SIGINT);
    }
}

/// True if the process whose `/proc/PID/status` this is ignores the signal.
fn is_ignored(status: &str, signal: i32) -> bool {
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

/// The signals that this process is sent, for tasks.
pub(super) struct Signals {
    /// The handler stores each signal here, and then writes a byte to the socket.
    delivery: SignalDelivery<UnixStream, WithOrigin>,
    /// `delivery` yields the lowest number first, so without this a stream of USR1 could hide TERM.
    queue: VecDeque<Received>,
    /// True if the terminal has sent the latest INT that has left the queue.
    is_interrupt_typed: bool,
}

impl Signals {
    /// Catches [`REQUESTS`] from now on. It must be called in the runtime.
    pub(super) fn listen() -> io::Result<Self> {
        let (read, write) = UnixStream::pair()?;
        let signals = not_ignored(&REQUESTS)?;
        let origin = WithOrigin::default();
        Ok(Self {
            delivery: SignalDelivery::with_pipe(read, write.into_std()?, origin, signals)?,
            queue: VecDeque::new(),
            is_interrupt_typed: false,
        })
    }

    /// Waits for the next one. Cancelling the wait loses none.
    pub(super) async fn next(&mut self) -> Received {
        // Lets the renewals run while signals keep coming. A sender that never pauses can still
        // starve them, and the command is then stopped at the end of its lease.
        consume_budget().await;
        loop {
            if let Some(signal) = self.pending() {
                return signal;
            }
            // `pending` empties the socket without telling tokio, so `readable` alone would spin.
            let woken = self.delivery.get_read_mut().read_u8().await;
            woken.expect("`delivery` owns both ends of the socket");
        }
    }

    /// Returns one that came already.
    pub(super) fn pending(&mut self) -> Option<Received> {
        if self.queue.is_empty() {
            let stored = self.delivery.pending().take(QUEUED_MAX);
            self.queue.extend(stored.filter_map(Received::from_origin));
        }
        let received = self.queue.pop_front()?;
        if received.signal == Signal::INT {
            self.is_interrupt_typed = received.by_kernel;
        }
        Some(received)
    }

    /// Marks a subcommand's final error if it has the code of INT, and the terminal has sent that.
    pub(super) fn note_ctrl_c(&mut self, error: CliError) -> CliError {
        // The latest INT may not have been read yet.
        while self.pending().is_some() {}
        match self.is_interrupt_typed && error.code() == signal_code(number::SIGINT) {
            true => error.by_ctrl_c(),
            false => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_mask() {
        // nohup: SIGHUP is 1.
        let status = "Name:\tx\nSigBlk:\t0000000000000002\nSigIgn:\t0000000000000001\n";
        assert!(is_ignored(status, number::SIGHUP));
        assert!(!is_ignored(status, number::SIGINT));
        assert!(!is_ignored("", number::SIGHUP));
    }
}
