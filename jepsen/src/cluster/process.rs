//! A process that can be stopped and ended: a node's, or a client's.

use std::fs;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout};

/// How long a process may take to stop after SIGTERM. The product promises it.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the end of a process, or another state of it, is waited for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// How often the state of a process is read that is waited for.
const PERIOD: Duration = Duration::from_millis(20);

/// A child of this process. It is killed when it is dropped.
pub(crate) struct Process(Child);

impl Process {
    /// Takes a child that was started with `kill_on_drop`.
    pub(crate) fn new(child: Child) -> Self {
        Self(child)
    }

    /// Returns its number, until its end was seen.
    pub(super) fn id(&self) -> Option<u32> {
        self.0.id()
    }

    /// Returns how it ended, if it has.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    /// Sends SIGKILL. Returns true when the process is gone.
    pub(super) async fn kill(mut self) -> bool {
        self.signal(Signal::KILL);
        self.wait().await.is_some()
    }

    /// Sends SIGTERM and waits for the end. An error says how it was not in order.
    pub(super) async fn terminate(mut self) -> Result<(), String> {
        self.wait_until_sigterm_is_caught().await;
        let began = Instant::now();
        self.signal(Signal::TERM);
        // Another fault may have paused it. A service manager sends this signal, too.
        self.resume();
        let status = self.wait().await;
        let time = began.elapsed();
        match status {
            Some(status) if status.success() && time <= TERMINATION_TIMEOUT => Ok(()),
            Some(status) => Err(format!("{status}, {time:?} after SIGTERM")),
            None => {
                self.kill().await;
                Err(format!("still there {time:?} after SIGTERM"))
            }
        }
    }

    /// In the first milliseconds of a program SIGTERM just ends it: the program has not decided yet
    /// what it does with the signal.
    async fn wait_until_sigterm_is_caught(&self) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < deadline {
            match self.proc_file("status") {
                Some(status) if !catches_sigterm(&status) => sleep(PERIOD).await,
                _ => return,
            }
        }
    }

    /// Sends SIGSTOP. Returns true when the kernel shows the process as stopped.
    pub(crate) async fn pause(&self) -> bool {
        self.signal(Signal::STOP);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < deadline {
            let stat = self.proc_file("stat").unwrap_or_default();
            // The state follows the program's name, which stands in parentheses.
            if stat.rsplit(") ").next().is_some_and(|s| s.starts_with('T')) {
                return true;
            }
            sleep(PERIOD).await;
        }
        false
    }

    /// Sends SIGCONT.
    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Reads a file of its folder in `/proc`.
    pub(super) fn proc_file(&self, name: &str) -> Option<String> {
        fs::read_to_string(format!("/proc/{}/{name}", self.0.id()?)).ok()
    }

    fn signal(&self, signal: Signal) {
        // Its number stays its own until its end was waited for, which is when `id` is gone.
        let pid = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(pid) = pid {
            // A process that has just ended needs no signal.
            let _ = kill_process(pid, signal);
        }
    }

    async fn wait(&mut self) -> Option<ExitStatus> {
        timeout(WAIT_TIMEOUT, self.0.wait()).await.ok()?.ok()
    }
}

/// Reads the mask of caught signals in `/proc/PID/status`; signal n is bit n - 1.
fn catches_sigterm(status: &str) -> bool {
    status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & (1 << (Signal::TERM.as_raw() - 1)) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Process {
        let mut shell = tokio::process::Command::new("sh");
        let shell = shell.args(["-c", script]).kill_on_drop(true);
        Process::new(shell.spawn().unwrap())
    }

    #[tokio::test]
    async fn a_paused_process_is_seen_to_stand_still_and_can_be_killed() {
        let process = shell("exec sleep 100");
        assert!(process.pause().await);
        assert!(process.kill().await);
    }

    #[tokio::test]
    async fn a_paused_process_gets_to_handle_sigterm() {
        let process = shell("trap 'exit 0' TERM; while :; do sleep 0.01; done");
        process.wait_until_sigterm_is_caught().await;
        assert!(process.pause().await);
        assert_eq!(process.terminate().await, Ok(()));
    }

    #[tokio::test]
    async fn how_a_process_ends_is_told() {
        let mut process = shell("exit 3");
        while process.exit_status().is_none() {
            tokio::task::yield_now().await;
        }
        assert_eq!(process.exit_status().unwrap().code(), Some(3));
        let process = shell("trap 'exit 2' TERM; while :; do sleep 0.01; done");
        let error = process.terminate().await.unwrap_err();
        assert!(error.starts_with("exit status: 2, "), "{error}");
    }

    #[tokio::test]
    async fn a_program_that_has_just_begun_is_left_alone_until_it_catches_sigterm() {
        let process = shell("sleep 0.2; trap 'exit 0' TERM; while :; do sleep 0.01; done");
        assert_eq!(process.terminate().await, Ok(()));
    }
}
