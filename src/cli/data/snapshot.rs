//! `ticketing snapshot`: saves the state of a cluster to a file, inspects it, and restores it.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use engine::lock_table::LockTable;
use raft::backup::Backup;

use super::facts;
use super::new_cluster::{NewClusterArgs, job_count};
use super::stopped_node::StoppedNode;
use crate::cli::admin_client::{ANSWER_BYTES_MAX, AdminArgs};
use crate::cli::answering_nodes::AnsweringNodes;
use crate::cli::destination::{self, Destination};
use crate::cli::environment::path_parser;
use crate::cli::error::{CliError, end_report};
use crate::cli::format::{FormatArgs, OutputFormat};
use crate::cli::runtime::block_on;

/// The last second of the year 9999, which is the last that can be printed.
const SAVED_AT_MAX: u64 = 253_402_300_799;

/// The file name that stands for standard input or output.
const STANDARD_STREAM: &str = "-";

/// The subcommands of `snapshot`.
#[derive(Subcommand, Debug)]
pub enum SnapshotCommand {
    /// Save the token counter, locks and jobs of a running cluster; needs the admin token
    Save(SaveArgs),
    /// Verify a backup and summarise its contents
    Inspect(InspectArgs),
    /// Create a new cluster from a backup, in the empty data directory of one stopped node
    Restore(RestoreArgs),
}

/// The arguments of `snapshot save`.
#[derive(Args, Debug)]
pub struct SaveArgs {
    /// The file, or - for standard output; an existing file is replaced atomically
    #[arg(value_parser = path_parser())]
    file: PathBuf,
    #[command(flatten)]
    admin: AdminArgs,
}

/// The arguments of `snapshot inspect`.
#[derive(Args, Debug)]
pub struct InspectArgs {
    /// The file, or - for standard input
    #[arg(value_parser = path_parser())]
    file: PathBuf,
    #[command(flatten)]
    format: FormatArgs,
}

/// The arguments of `snapshot restore`.
#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// The file, or - for standard input
    #[arg(value_parser = path_parser())]
    file: PathBuf,
    #[command(flatten)]
    new: NewClusterArgs,
}

/// Runs one subcommand.
pub fn run(command: &SnapshotCommand) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Save(args) => block_on(save(args)),
        SnapshotCommand::Inspect(args) => {
            end_report(read(&args.file).map(|backup| show(backup, args.format.is_json())))
        }
        SnapshotCommand::Restore(args) => block_on(restore(args)),
    }
}

async fn save(args: &SaveArgs) -> Result<(), CliError> {
    let destination = match args.file.as_os_str() == STANDARD_STREAM {
        true => Destination::StandardOutput,
        false => Destination::of(&args.file),
    };
    if destination == Destination::Special {
        let advice = "pass - instead, and redirect standard output";
        return Err(failure(destination::refusal(&args.file), advice));
    }
    let is_stream = destination == Destination::StandardOutput;
    if is_stream && io::stdout().is_terminal() {
        return Err(CliError::usage(
            "a backup is binary: redirect standard output",
        ));
    }
    let client = args.admin.client()?;
    // A node that was cut off would replace a good backup by an old state with a new date.
    let node = AnsweringNodes::up_to_date(&client).await?;
    let address = &node.admin;
    let answer = client.download(address, "/v1/snapshot").await?;
    let answer = answer.success(address)?;
    let backup = Backup::decode(&answer.body).map_err(|error| failure(address, error))?;
    if is_stream {
        let mut out = io::stdout().lock();
        let written = out.write_all(&answer.body).and_then(|()| out.flush());
        return written.map_err(|error| failure("standard output", error));
    }
    write(&args.file, &answer.body).map_err(|error| failure(args.file.display(), error))?;
    destination.warn_if_link(&args.file);
    show(backup, args.admin.output() == OutputFormat::Json);
    Ok(())
}

/// Replaces a file durably. A crash leaves the old one or the new one.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("not a regular file"));
    }
    let path = std::path::absolute(path)?;
    let temporary = path.with_extension(format!("{:x}.tmp", getrandom::u64()?));
    // It has the tokens that release the locks.
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;
    let written = file
        .write_all(bytes)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, &path));
    if written.is_err() {
        // The first error is the one to report.
        let _ = fs::remove_file(&temporary);
    }
    written?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}

fn read(path: &Path) -> Result<Backup, CliError> {
    let mut bytes = Vec::new();
    let source: io::Result<Box<dyn Read>> = match path.as_os_str() == STANDARD_STREAM {
        true => Ok(Box::new(io::stdin())),
        false => File::open(path).map(|file| Box::new(file) as _),
    };
    source
        .and_then(|file| file.take(ANSWER_BYTES_MAX as u64).read_to_end(&mut bytes))
        .map_err(|error| failure(path.display(), error))?;
    Backup::decode(&bytes).map_err(|error| failure(path.display(), error))
}

fn show(backup: Backup, json: bool) {
    let saved_at = UNIX_EPOCH + Duration::from_secs(backup.saved_at.min(SAVED_AT_MAX));
    let table = LockTable::from(backup.image);
    let found = [
        ("cluster_id", format!("{:032x}", backup.cluster_id).into()),
        (
            "saved_at",
            humantime::format_rfc3339_seconds(saved_at)
                .to_string()
                .into(),
        ),
        ("format_version", backup.version.into()),
        ("last_index", backup.index.into()),
        ("last_token", table.tokens_granted().into()),
        ("locks_held", table.active_keys().into()),
        ("jobs", job_count(&table).into()),
    ];
    facts::print(&found, json);
}

async fn restore(args: &RestoreArgs) -> Result<(), CliError> {
    let settings = args.new.settings()?;
    let backup = read(&args.file)?;
    let node = StoppedNode::find(&settings.data_dir).await?;
    if node.as_ref().is_some_and(|node| node.state.last.is_some()) {
        let why = "it contains data that may be newer than the backup: continue from that data \
                   with `ticketing recover`, or restore into an empty directory";
        return Err(failure(settings.data_dir.display(), why));
    }
    args.new
        .begin(&settings, node, Some((backup.image.into(), backup.version)))
        .await
}

fn failure(subject: impl Display, error: impl Display) -> CliError {
    CliError::failure(format!("{subject}: {error}"))
}
