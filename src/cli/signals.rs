//! The signals that ask a process to do something, with their senders.
//!
//! The sender matters twice. A signal of the terminal (Ctrl-C) reaches the whole job by itself and
//! must not be passed on to it a second time: many programs take a second one for impatience. And
//! the supervisor of a command listens only to the process that holds the lock.
//!
//! A signal that was ignored when the process started stays ignored (`nohup`, and shells do it to
//! background jobs): [`listen`] does not deliver it.
//!
//! Handles: *a script that continues after Ctrl-C.* bash stops a script only if the program that it
//! waits for has died of the INT. So after its cleanup, this process does that in place of exiting
//! 130, which a shell reports as the same code. An INT from a program still gives an exit: Python
//! would otherwise see -2, and systemd would count it as a success.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Pid, Signal, getpid};
use signal_hook::consts::signal as number;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::origin::WithOrigin;
use signal_hook::low_level::emulate_default_handler;
use signal_hook::low_level::siginfo::Cause;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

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

/// How many signals are queued; more are dropped, as the kernel does with equal ones.
pub(super) const QUEUED_MAX: usize = 64;

/// One signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Received {
    pub(super) signal: Signal,
    /// The process that sent it; `None` if the kernel did.
    pub(super) sender: Option<Pid>,
    /// True if the kernel itself sent it: for these signals that is the terminal.
    pub(super) by_kernel: bool,
}

/// Passes each of `signals` to `sink` from now on, on a thread of its own.
pub(super) fn listen(
    signals: &[Signal],
    sink: impl Fn(Received) + Send + 'static,
) -> io::Result<()> {
    // Without `/proc`, every signal counts as not ignored.
    let status = match cfg!(target_os = "linux") {
        true => std::fs::read_to_string("/proc/self/status")?,
        false => String::new(),
    };
    let heard = signals
        .iter()
        .map(|signal| signal.as_raw())
        // A process whose children are ignored can't wait for them.
        .filter(|&signal| signal == number::SIGCHLD || !is_ignored(&status, signal));
    let mut origins = SignalsInfo::<WithOrigin>::new(heard)?;
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(move || {
        for origin in origins.forever() {
            if let Some(signal) = Signal::from_named_raw(origin.signal) {
                sink(Received {
                    signal,
                    sender: origin.process.and_then(|sender| Pid::from_raw(sender.pid)),
                    by_kernel: origin.cause == Cause::Kernel,
                });
            }
        }
    })?;
    Ok(())
}

/// Lets this process wait for its children even if its parent ignores its own: that is inherited,
/// and the kernel then drops a child together with its exit code.
pub(super) fn stop_ignoring_children() -> io::Result<()> {
    // A signal that is caught once stays caught.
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
    queue: mpsc::Receiver<Received>,
    /// True if the terminal has sent the latest INT, also if that is still queued.
    is_interrupt_typed: Arc<AtomicBool>,
}

impl Signals {
    /// Catches [`REQUESTS`] from now on.
    pub(super) fn listen() -> io::Result<Self> {
        let (received, queue) = mpsc::channel(QUEUED_MAX);
        let is_interrupt_typed = Arc::<AtomicBool>::default();
        let is_typed = Arc::clone(&is_interrupt_typed);
        listen(&REQUESTS, move |signal| {
            if signal.signal == Signal::INT {
                is_typed.store(signal.by_kernel, Ordering::SeqCst);
            }
            // A full queue holds equal signals already.
            let _ = received.try_send(signal);
        })?;
        Ok(Self {
            queue,
            is_interrupt_typed,
        })
    }

    /// Waits for the next one.
    pub(super) async fn next(&mut self) -> Received {
        match self.queue.recv().await {
            Some(signal) => signal,
            // The listening thread does not end.
            None => std::future::pending().await,
        }
    }

    /// Returns one that came already.
    pub(super) fn pending(&mut self) -> Option<Received> {
        self.queue.try_recv().ok()
    }

    /// Marks a subcommand's final error if it has the code of INT, and the terminal has sent that.
    pub(super) fn note_ctrl_c(&self, error: CliError) -> CliError {
        let is_typed = self.is_interrupt_typed.load(Ordering::SeqCst);
        match is_typed && error.code() == signal_code(number::SIGINT) {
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
