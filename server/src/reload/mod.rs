//! Reads secrets and certificates again when their files change, and on SIGHUP.
//!
//! `files` decides when one group of files is taken over. This module is the thread that asks each
//! group once a second; a file system that hangs holds up nothing else. It compares contents,
//! because files are replaced in many ways (written in place, renamed, or behind a link that
//! Kubernetes moves), and no one kind of notification covers them all.
//!
//! New values count for new connections. Those that have authenticated stay.

mod certificates;
mod files;
#[cfg(test)]
mod tests;

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{io, thread};

use support::reloadable::Reloadable;
use support::task::boxed;
use tokio::signal::unix::{SignalKind, signal};

pub use certificates::CertificateFile;
pub(crate) use certificates::{ServedChain, Validity};
pub use files::{Loaded, WatchedFiles};

use files::Occasion;

/// Time between two looks at the files.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The state of all watched files, for metrics.
#[derive(Clone, Debug, Default)]
pub struct ReloadStatus {
    /// The number of groups whose present files were refused.
    pub refused: usize,
    /// The certificates that are in use.
    pub certificates: Vec<CertificateFile>,
}

/// Watches the files for as long as the current runtime runs. Fails if the system refuses the
/// thread or the signal.
pub fn start(mut groups: Vec<WatchedFiles>) -> io::Result<Reloadable<ReloadStatus>> {
    let mut hangups = signal(SignalKind::hangup())?;
    let (ask, asked) = mpsc::sync_channel(1);
    tokio::spawn(boxed(async move {
        while hangups.recv().await.is_some() {
            // A full queue holds the same request already.
            let _ = ask.try_send(());
        }
    }));
    let shared = Reloadable::from(status(&groups));
    let published = shared.clone();
    let watch = move || {
        loop {
            let occasion = match asked.recv_timeout(LOOK_EVERY) {
                Ok(()) => {
                    tracing::info!("SIGHUP: reading secrets and certificates again");
                    Occasion::Signal
                }
                Err(RecvTimeoutError::Timeout) => Occasion::Timer,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            for group in &mut groups {
                look(group, occasion);
            }
            published.set(status(&groups));
        }
    };
    thread::Builder::new().name("reload".into()).spawn(watch)?;
    Ok(shared)
}

fn look(group: &mut WatchedFiles, occasion: Occasion) {
    let (news, files) = (group.look(occasion), group.name());
    match news {
        None => {}
        Some(Ok(())) => {
            for warning in group.warnings() {
                tracing::warn!("{warning}");
            }
            tracing::info!(files, "reloaded");
        }
        Some(Err(error)) => {
            tracing::warn!(files, %error, "not reloaded: the values from before stay in use");
        }
    }
}

fn status(groups: &[WatchedFiles]) -> ReloadStatus {
    let certificates = groups.iter().flat_map(WatchedFiles::certificates);
    ReloadStatus {
        refused: groups.iter().filter(|group| group.is_refused()).count(),
        certificates: certificates.cloned().collect(),
    }
}
