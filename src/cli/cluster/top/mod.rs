//! `ticketing top`: the leader's `/v1/top` on a terminal, once a second.

mod picture;
mod screen;

use std::io::{self, IsTerminal as _, Read as _};
use std::time::Duration;

use ratatui::Terminal;
use ratatui::backend::TermionBackend;
use ratatui::termion::raw::IntoRawMode as _;
use ratatui::termion::screen::IntoAlternateScreen as _;
use tokio::sync::oneshot;

use crate::cli::admin_client::{AdminArgs, AdminClient, OutputFormat};
use crate::cli::error::CliError;
use crate::cli::exit::EXIT_UNAVAILABLE;
use crate::cli::output::has_colours;
use crate::cli::runtime::block_on;
use crate::cli::signals::Signals;
use picture::Picture;

/// The time between two pictures.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The keys that end it: q, Ctrl-C and Ctrl-D.
const QUIT_KEYS: &[u8] = b"q\x03\x04";

/// The arguments of `top`.
#[derive(clap::Args, Debug)]
pub struct TopArgs {
    #[command(flatten)]
    admin: AdminArgs,
    /// Only show the jobs and locks with this prefix
    #[arg(long, default_value = "")]
    prefix: String,
}

/// Shows the picture until it is told to end or, without a terminal, once.
pub fn run(args: &TopArgs) -> Result<(), CliError> {
    let client = args.admin.client()?;
    let output = args.admin.output();
    if output == OutputFormat::Table && io::stdin().is_terminal() && io::stdout().is_terminal() {
        block_on(watch(&client, &args.prefix))
    } else {
        block_on(print_once(&client, &args.prefix, output))
    }
}

async fn print_once(
    client: &AdminClient,
    prefix: &str,
    output: OutputFormat,
) -> Result<(), CliError> {
    let Picture { top, problems } = Picture::ask(client, prefix).await;
    for problem in problems {
        complain!("{problem}");
    }
    let Some(top) = top else {
        return Err(CliError::silent(EXIT_UNAVAILABLE));
    };
    match output {
        OutputFormat::Json => say!("{}", serde_json::to_string_pretty(&top)?),
        OutputFormat::Table => {
            for line in picture::lines(&top) {
                say!("{line}");
            }
        }
    }
    Ok(())
}

async fn watch(client: &AdminClient, prefix: &str) -> Result<(), CliError> {
    // Signals are caught because only the drop of `terminal` restores the terminal.
    let mut signals = Signals::listen()?;
    let output = io::stdout().into_raw_mode()?.into_alternate_screen()?;
    let mut terminal = Terminal::new(TermionBackend::new(output))?;
    let quit = quit_key()?;
    let refresh = async {
        loop {
            let picture = Picture::ask(client, prefix).await;
            terminal.draw(|frame| screen::draw(frame, &picture, has_colours()))?;
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    };
    tokio::select! {
        failed = refresh => failed,
        _ = quit => Ok(()),
        _ = signals.next() => Ok(()),
    }
}

/// Returns a future that ends with one of [`QUIT_KEYS`], or with the input.
fn quit_key() -> io::Result<oneshot::Receiver<()>> {
    let (reading, ended) = oneshot::channel();
    std::thread::Builder::new()
        .name("keys".into())
        .spawn(move || {
            let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
            keys.find(|key| QUIT_KEYS.contains(key));
            drop(reading);
        })?;
    Ok(ended)
}
