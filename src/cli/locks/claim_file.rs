//! The file in which `acquire` leaves the secret that `renew` and `release` need.
//!
//! Its first line is the claim in 32 hexadecimal digits, and its second the grant's lease.
//!
//! It is a file because every user of the machine sees command lines, and output ends up in logs.

use std::fs::{File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use client::Claim;
use ticketing_server::input::text;
use wire::Lease;

use crate::cli::error::CliError;

/// More than both lines have.
const FILE_BYTES_MAX: u64 = 512;

/// The content of a claim file.
pub(super) struct SavedClaim {
    pub(super) claim: Claim,
    pub(super) lease_seconds: u8,
}

/// A file that is ready to take a claim.
pub(super) struct ClaimFile(File);

impl ClaimFile {
    /// Opens the file, which only its owner can then read. What it holds is kept until
    /// [`Self::write`]: that may be the claim of the current holder.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        let open = || {
            let mut options = File::options();
            let file = options
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(path)?;
            if file.metadata()?.is_file() {
                file.set_permissions(Permissions::from_mode(0o600))?;
            }
            Ok(Self(file))
        };
        open().map_err(|error: io::Error| about(path, &error))
    }

    pub(super) fn write(mut self, claim: Claim, lease: Duration) -> io::Result<()> {
        if self.0.metadata()?.is_file() {
            self.0.set_len(0)?;
        }
        let digits = format!("{:032x}", u128::from_be_bytes(claim.to_bytes()));
        let lines = format!("{digits}\nlease-seconds {}\n", lease.as_secs());
        self.0.write_all(lines.as_bytes())
    }
}

pub(super) fn read(path: &Path) -> Result<SavedClaim, CliError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| about(path, &error))?;
    parse(&String::from_utf8_lossy(&bytes)).ok_or_else(|| {
        about(
            path,
            &"it was not written by `ticketing acquire --claim-file`",
        )
    })
}

fn parse(content: &str) -> Option<SavedClaim> {
    let words: Vec<_> = text::trim(content).split_whitespace().collect();
    let [digits, "lease-seconds", seconds] = words[..] else {
        return None;
    };
    let lease_seconds = Lease::from_seconds(seconds.parse().ok()?).ok()?.seconds();
    let number = u128::from_str_radix(digits, 16).ok();
    let number = number.filter(|_| digits.len() == 32)?;
    Some(SavedClaim {
        claim: Claim::new(number.to_be_bytes())?,
        lease_seconds,
    })
}

fn about(path: &Path, fault: &dyn std::fmt::Display) -> CliError {
    let path = path.display().to_string();
    CliError::usage(format!("--claim-file is {path:?}: {fault}"))
}
