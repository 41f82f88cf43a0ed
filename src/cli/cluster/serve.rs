//! `ticketing serve`: one node, in the foreground.

use std::net::IpAddr;

use ticketing_server::config::{Config, LogFormat, ShownSetting};
use ticketing_server::logging::{Log, LogFilter};
use ticketing_server::{VERSION, start};

use crate::cli::error::CliError;
use crate::cli::exit::EXIT_FAILURE;
use crate::cli::server_settings::ServerSettings;

/// The arguments of `serve`.
#[derive(clap::Args, Debug)]
pub struct ServeArgs {
    #[command(flatten)]
    settings: ServerSettings,
    /// Stop when this parent process ends
    #[arg(long, hide = true)]
    parent: Option<u32>,
}

/// Runs a node until it is told to stop.
pub fn run(args: &ServeArgs) -> Result<(), CliError> {
    let config = args.settings.resolve()?;
    let peer_port = config.cluster.as_ref().map(|cluster| cluster.bind);
    if let Some(line) = refusal_on(std::env::consts::OS, peer_port) {
        return Err(CliError::usage(line));
    }
    if let Some(parent) = args.parent
        && !follow_parent(parent)
    {
        return Err(CliError::silent(EXIT_FAILURE));
    }
    let log = Log::start(config.log_format, LogFilter::from_environment())
        .map_err(|error| CliError::failure(format!("the log could not start: {error}")))?;
    log_start(&config, &args.settings);
    raise_file_limit();
    let is_json = matches!(config.log_format, LogFormat::Json);
    // Sessions and the driver share one thread: waking a second one costs more than a request does.
    // Raft, the disk and the admin endpoint have threads of their own.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(start::run(config)),
        Err(error) => Err(start::Error::Runtime(error)),
    };
    outcome.map_err(|error| {
        if is_json {
            // A log shipper may drop the plain line.
            tracing::error!(%error, "the node has failed");
        }
        // Through the log's queue, so that it is the last line.
        log.fail(error);
        CliError::silent(EXIT_FAILURE)
    })
}

/// Returns why a node whose peer port is bound to `peer_bind` must not start on `system`.
///
/// Only on Linux does storage reserve blocks for a full disk, and drop the page cache so that a
/// restart after a failed sync reads what is really on the disk. A local cluster can do without.
fn refusal_on(system: &str, peer_bind: Option<IpAddr>) -> Option<String> {
    let bind = peer_bind.filter(|bind| system != "linux" && !bind.is_loopback())?;
    Some(format!(
        "on {system} a cluster is for development only, because a node can't protect its data \
         from a full or failing disk: bind the peer port to loopback, not {bind}, or use Linux"
    ))
}

/// Logs what is started, first of all: a later line may be the last one.
fn log_start(config: &Config, settings: &ServerSettings) {
    let changed = settings
        .shown()
        .into_iter()
        .filter(ShownSetting::is_changed);
    let changed: Vec<_> = changed.map(|shown| shown.to_string()).collect();
    tracing::info!(
        version = VERSION,
        mode = config.mode(),
        clients = %config.client_address(),
        peers = config.peer_address().map(display),
        admin = config.admin.as_ref().map(|admin| display(admin.address)),
        settings = changed.join(" "),
        "starting"
    );
    if config.cluster.is_none() {
        tracing::info!(
            "single mode: nothing is kept. When this process ends all locks are gone, and the next \
             one's tokens begin at {} again. Single servers share no locks, so never list this one \
             beside another server",
            config.single_token_floor + 1
        );
    }
}

/// Asks the kernel to end this process with its parent, since a `dev` that was killed must not
/// leave servers behind. False when the parent is gone already.
#[cfg(target_os = "linux")]
fn follow_parent(parent: u32) -> bool {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};
    let asked = set_parent_process_death_signal(Some(Signal::TERM));
    let now = getppid().map(|pid| pid.as_raw_nonzero().get());
    asked.is_ok() && now == i32::try_from(parent).ok()
}

/// The same where the kernel can't be asked: a thread polls for the parent.
#[cfg(not(target_os = "linux"))]
fn follow_parent(parent: u32) -> bool {
    use rustix::process::{Signal, getpid, kill_process};
    const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);
    let is_there = move || std::os::unix::process::parent_id() == parent;
    let follow = move || {
        while is_there() {
            std::thread::sleep(POLL_INTERVAL);
        }
        kill_process(getpid(), Signal::TERM)
    };
    is_there() && std::thread::Builder::new().spawn(follow).is_ok()
}

/// Raises the soft limit on open files to the hard one, which operators set. The usual 1,024 is
/// less than the connections that can be configured.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // The hard limit of macOS is usually unlimited, which it may refuse as a soft one.
    const MACOS_OPEN_MAX: u64 = 10_240;
    let raised = Rlimit {
        current: match limit.maximum {
            None if cfg!(target_os = "macos") => limit.current.map(|now| now.max(MACOS_OPEN_MAX)),
            maximum => maximum,
        },
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, limit = limit.current, "the limit on open files stays as it is");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_linux_runs_a_cluster_beyond_loopback() {
        let (local, open) = ("::1".parse().ok(), "0.0.0.0".parse().ok());
        assert!(refusal_on("macos", open).is_some_and(|line| line.contains("use Linux")));
        for (system, peer_bind) in [("linux", open), ("macos", local), ("macos", None)] {
            assert_eq!(refusal_on(system, peer_bind), None);
        }
    }
}
