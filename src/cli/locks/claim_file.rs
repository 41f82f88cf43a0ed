//! The file in which `acquire` leaves the secret that `renew` needs: 32 hexadecimal digits.
//!
//! It is a file because every user of the machine sees command lines, and output ends up in logs.

use std::fs::{File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use client::Claim;

use crate::cli::error::CliError;
use crate::input::text;

/// More than a claim with any blanks around it has.
const FILE_BYTES_MAX: u64 = 256;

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

    pub(super) fn write(mut self, claim: Claim) -> io::Result<()> {
        if self.0.metadata()?.is_file() {
            self.0.set_len(0)?;
        }
        let line = format!("{:032x}\n", u128::from_be_bytes(claim.to_bytes()));
        self.0.write_all(line.as_bytes())
    }
}

pub(super) fn read(path: &Path) -> Result<Claim, CliError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| about(path, &error))?;
    let content = String::from_utf8_lossy(&bytes);
    let digits = Some(text::trim(&content)).filter(|digits| digits.len() == 32);
    let number = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok());
    let claim = number.and_then(|number| Claim::new(number.to_be_bytes()));
    claim.ok_or_else(|| {
        about(
            path,
            &"it was not written by `ticketing acquire --claim-file`",
        )
    })
}

fn about(path: &Path, fault: &dyn std::fmt::Display) -> CliError {
    let path = path.display().to_string();
    CliError::usage(format!("--claim-file is {path:?}: {fault}"))
}
