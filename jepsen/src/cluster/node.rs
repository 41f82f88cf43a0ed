//! One node: its process, host, disk, clock and log.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::clock::WallClock;
use super::disk::Disk;
use super::process::Process;
use super::settings::{CLIENT_PORT, PEER_PORT, Settings, admin_address_of, client_address_of};
use crate::credentials::{ADMIN_TOKEN, CLUSTER_SECRET};
use crate::network::Host;
use checker::Error;

/// A version of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    /// The one under test.
    Own,
    /// The one after it.
    Next,
}

/// Returns where the next version of a server is, if it was built: `tests/it/next_version/build`
/// does that.
pub(crate) fn next_version(server: &Path) -> PathBuf {
    server.with_file_name("ticketing-next")
}

/// A node.
pub(crate) struct Node {
    host: Host,
    /// The address that clients know it by.
    pub(crate) address: String,
    pub(crate) disk: Disk,
    /// `None` while it does not run.
    process: Option<Process>,
    /// The file that all its processes have written their output to.
    log: PathBuf,
    /// Where in it the output of the newest process begins.
    log_begin: usize,
    clock: WallClock,
    version: Version,
}

impl Node {
    /// Makes everything but the process, on a host that is there. `dir` is for data and logs.
    pub(super) async fn prepare(
        host: Host,
        dir: &Path,
        name: &str,
        settings: &Settings,
    ) -> Result<Self, Error> {
        Ok(Self {
            host,
            address: client_address_of(host),
            disk: Disk::create(&dir.join(name), settings.file_system).await?,
            process: None,
            log: dir.join(format!("{name}.log")),
            log_begin: 0,
            clock: WallClock::new(dir.join(format!("{name}.clock"))),
            version: Version::Own,
        })
    }

    /// Starts its process. The initial members of its cluster are on the hosts `members`.
    pub(super) fn start(&mut self, settings: &Settings, members: &[Host]) -> Result<(), Error> {
        let members = members.iter().map(|member| {
            let ip = member.ip();
            format!("{ip}:{CLIENT_PORT}={ip}:{PEER_PORT}")
        });
        let members: Vec<String> = members.collect();
        self.log_begin = self.read_log().len();
        let failed = |error| Error::of(format!("starting {}", self.address), error);
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.map_err(failed)?;
        let server = match self.version {
            Version::Own => settings.server.clone(),
            Version::Next => next_version(&settings.server),
        };
        let mut command = self.host.command(server);
        command
            .arg("serve")
            .args(["--bind", &self.host.ip()])
            .args(["--port", &CLIENT_PORT.to_string()])
            .args(["--cluster-self", &self.address])
            .args(["--cluster-peers", &members.join(",")])
            .arg("--data-dir")
            .arg(self.disk.data_dir())
            .env("AUTH_TOKEN_FILE", &settings.tokens.of_nodes)
            .env("CLUSTER_SECRET", CLUSTER_SECRET)
            .env("CLUSTER_BOOTSTRAP", "auto")
            .env("CLUSTER_REPLACE_AFTER", "0")
            // A node that rebuilt itself would hide that a crash had damaged its data.
            .env("CLUSTER_REBUILD", "never")
            .env("ADMIN_BIND", admin_address_of(self.host))
            .env(
                "HTTP_BIND",
                format!("{}:{}", self.host.ip(), callers::HTTP_PORT),
            )
            .env("ALLOW_PLAIN_HTTP", "true")
            .env("FAILPOINTS", self.failpoints())
            // A panic that prints a backtrace takes seconds on a busy machine.
            .env_remove("RUST_BACKTRACE")
            .env("ADMIN_TOKEN", ADMIN_TOKEN)
            .envs(&settings.variables)
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            .kill_on_drop(true);
        if let Some(certificate) = &settings.certificate {
            command.args(["--tls-cert".as_ref(), certificate.file.as_os_str()]);
            command.args(["--tls-key".as_ref(), certificate.key_file.as_os_str()]);
        }
        if settings.has_shifted_clocks {
            self.clock.give_to(&mut command)?;
        }
        self.process = Some(Process::new(command.spawn().map_err(failed)?));
        Ok(())
    }

    /// Returns the path of the files that set its failpoints, without their extension.
    pub(crate) fn failpoints(&self) -> PathBuf {
        self.log.with_extension("")
    }

    /// Decides which version its next process is.
    pub(crate) fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    /// Returns the number of its process, if it runs.
    pub(crate) fn process_id(&self) -> Option<u32> {
        self.process.as_ref()?.id()
    }

    /// Returns true if it was started and is not known to have ended.
    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Returns how its process ended, with the reason that it gave, if it did so by itself since
    /// this was last asked.
    pub(crate) fn take_exit(&mut self) -> Option<String> {
        let status = self.process.as_mut()?.exit_status()?;
        self.process = None;
        let log = self.read_log();
        let reason = reason(log.get(self.log_begin..).unwrap_or_default());
        Some(format!("{status}: {reason}"))
    }

    /// Stops it with SIGTERM. An error says how that was not in order. Returns false if the node
    /// did not run.
    pub(super) async fn terminate(&mut self) -> Result<bool, String> {
        match self.process.take() {
            Some(process) => process.terminate().await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Sends SIGKILL. Returns true when a process is gone that was there.
    pub(crate) async fn kill(&mut self) -> bool {
        match self.process.take() {
            Some(process) => process.kill().await,
            None => false,
        }
    }

    /// Sends SIGSTOP. Returns true when the process stands still.
    pub(crate) async fn pause(&self) -> bool {
        match &self.process {
            Some(process) => process.pause().await,
            None => false,
        }
    }

    /// Sends SIGCONT.
    pub(crate) fn resume(&self) {
        if let Some(process) = &self.process {
            process.resume();
        }
    }

    /// Shifts its wall clock. Returns true if its process runs under a clock that can be shifted.
    pub(crate) fn shift_clock(&self, seconds: f64) -> Result<bool, Error> {
        self.clock.shift(seconds)?;
        let maps = self.process.as_ref().and_then(|p| p.proc_file("maps"));
        Ok(maps.is_some_and(|maps| WallClock::is_in(&maps)))
    }

    /// Reads everything that its processes have written to the log.
    pub(crate) fn read_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }
}

/// Returns the reason that a process gave for its end: the line without a time, or else its last
/// one. Other threads may have written lines after it.
fn reason(output: &str) -> &str {
    let mut lines = output.lines();
    let last = lines.clone().next_back().unwrap_or_default();
    lines
        .rfind(|line| line.starts_with("ticketing: "))
        .unwrap_or(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_an_end_is_found_between_lines_of_the_log() {
        let output = "12:00 INFO ready\nticketing: the disk has failed\n12:01 ERROR a task ended\n";
        assert_eq!(reason(output), "ticketing: the disk has failed");
        assert_eq!(reason("12:00 INFO ready\npanicked at\n"), "panicked at");
        assert_eq!(reason(""), "");
    }
}
