//! `ticketing serve`: one node, in the foreground.

use super::exit::{EXIT_FAILURE, EXIT_USAGE};
use super::server_settings::ServerSettings;
use crate::config::{Config, ShownSetting};
use crate::logging::{Log, LogFilter};
use crate::{VERSION, node};

/// The arguments of `serve`.
#[derive(clap::Args, Debug)]
pub struct ServeArgs {
    #[command(flatten)]
    settings: ServerSettings,
    /// Stop when this parent process ends
    #[arg(long, hide = true)]
    parent: Option<u32>,
}

/// Runs a node until it is told to stop; returns the exit code.
pub fn run(args: &ServeArgs) -> u8 {
    let config = match args.settings.resolve() {
        Ok(config) => config,
        Err(error) => {
            complain!("{error}");
            return EXIT_USAGE;
        }
    };
    if let Some(parent) = args.parent
        && !follow_parent(parent)
    {
        return EXIT_FAILURE;
    }
    let log = match Log::start(config.log_format, LogFilter::from_environment()) {
        Ok(log) => log,
        Err(error) => {
            complain!("the log could not start: {error}");
            return EXIT_FAILURE;
        }
    };
    log_start(&config, &args.settings);
    raise_file_limit();
    // Sessions and the driver share one thread: waking a second one costs more than a request does.
    // Raft, the disk and the admin endpoint have threads of their own.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(node::run(config)),
        Err(error) => Err(node::Error::Runtime(error)),
    };
    match outcome {
        Ok(()) => 0,
        Err(error) => {
            log.fail(error);
            EXIT_FAILURE
        }
    }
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
             one's tokens begin at 1 again"
        );
    }
}

/// Asks the kernel to end this process with its parent, since a `dev` that was killed must not
/// leave servers behind. False when the parent is gone already.
fn follow_parent(parent: u32) -> bool {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};
    let asked = set_parent_process_death_signal(Some(Signal::TERM));
    let now = getppid().map(|pid| pid.as_raw_nonzero().get());
    asked.is_ok() && now == i32::try_from(parent).ok()
}

/// Raises the soft limit on open files to the hard one, which operators set. The usual 1,024 is
/// less than the connections that can be configured.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, limit = limit.current, "the limit on open files stays as it is");
    }
}
