//! The types of the fields of sticky grants and runs. They hold valid values only.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;

#[cfg(feature = "serde")]
use serde::{Deserialize, Serialize};

use crate::types::{KEY_BYTES_MAX, Key, LEASE_SECONDS_MAX};

/// The longest holder name, in bytes of UTF-8.
pub const HOLDER_NAME_BYTES_MAX: usize = 64;

/// The longest lease that has an end, in seconds: 366 days.
pub const STICKY_SECONDS_MAX: u32 = 366 * 86_400;

/// The number of places that all sticky grants, records and reservations share. A cluster may have
/// a reserve beyond them. Replicas apply this limit, so another value needs a new format version.
pub const STICKY_GRANTS_MAX: usize = 16_384;

/// The holder name under which the record of a run is kept.
pub const RECORD_HOLDER: &str = "once";

/// The name to which a sticky grant belongs: 1 to [`HOLDER_NAME_BYTES_MAX`] bytes of UTF-8 without
/// space or newline. It is no secret, and it is untrusted input. It is cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct HolderName(Arc<str>);

/// The error for bytes that are no [`HolderName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a holder name is 1 to {HOLDER_NAME_BYTES_MAX} bytes of UTF-8 without a space or newline")]
pub struct HolderNameError;

impl HolderName {
    /// Checks `bytes` and makes a name of them.
    ///
    /// # Errors
    ///
    /// [`HolderNameError`], if they are not a name.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HolderNameError> {
        let text = std::str::from_utf8(bytes).map_err(|_| HolderNameError)?;
        text.parse()
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::str::FromStr for HolderName {
    type Err = HolderNameError;

    fn from_str(text: &str) -> Result<Self, HolderNameError> {
        let fits = (1..=HOLDER_NAME_BYTES_MAX).contains(&text.len());
        let is_valid = fits && !text.contains([' ', '\n']);
        is_valid.then(|| Self(text.into())).ok_or(HolderNameError)
    }
}

impl TryFrom<String> for HolderName {
    type Error = HolderNameError;

    fn try_from(text: String) -> Result<Self, HolderNameError> {
        text.parse()
    }
}

impl From<HolderName> for String {
    fn from(name: HolderName) -> Self {
        name.as_str().to_owned()
    }
}

impl fmt::Debug for HolderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for HolderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The lease of a sticky grant: 1 to [`STICKY_SECONDS_MAX`] seconds, or [no end](Self::FOREVER),
/// which is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "u32", into = "u32"))]
pub struct StickyLease(NonZeroU32);

/// The error for a number that is no [`StickyLease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a sticky lease is 1 to {STICKY_SECONDS_MAX} seconds (366 days), not {0}")]
pub struct StickyLeaseError(pub u64);

impl StickyLease {
    /// The lease that lasts until the grant is released.
    pub const FOREVER: Self = Self(NonZeroU32::MAX);

    /// Makes a lease that has an end.
    ///
    /// # Errors
    ///
    /// [`StickyLeaseError`], if the number is out of range.
    pub fn from_seconds(seconds: u64) -> Result<Self, StickyLeaseError> {
        let valid = u32::try_from(seconds).ok().and_then(NonZeroU32::new);
        let valid = valid.filter(|seconds| seconds.get() <= STICKY_SECONDS_MAX);
        valid.map(Self).ok_or(StickyLeaseError(seconds))
    }

    /// Returns its length, or `None` if it has no end.
    pub fn seconds(self) -> Option<u32> {
        (self != Self::FOREVER).then_some(self.0.get())
    }

    /// Returns true if it is longer than any ordinary lease, and so needs the right `sticky`.
    pub fn is_long(self) -> bool {
        self.0.get() > u32::from(LEASE_SECONDS_MAX)
    }
}

/// Reads the field `seconds` of a frame.
impl TryFrom<u32> for StickyLease {
    type Error = StickyLeaseError;

    fn try_from(field: u32) -> Result<Self, StickyLeaseError> {
        match field {
            u32::MAX => Ok(Self::FOREVER),
            seconds => Self::from_seconds(seconds.into()),
        }
    }
}

/// Returns the field `seconds` of a frame.
impl From<StickyLease> for u32 {
    fn from(lease: StickyLease) -> Self {
        lease.0.get()
    }
}

/// One run of a job: the job's key and the run's id, which together fit into a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunKey {
    job: Key,
    record: Key,
}

/// The reason why a key and an id are no [`RunKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunKeyError {
    /// The id is empty, or has a separator in it.
    #[error("the id of a run must not be empty or contain a space, a newline or '@'")]
    BadId,
    /// The record's key would be too long.
    #[error("the key, '@' and the id of a run have at most {KEY_BYTES_MAX} bytes together")]
    TooLong,
}

impl RunKey {
    /// Names the run `id` of `job`.
    ///
    /// # Errors
    ///
    /// [`RunKeyError`], if the id is invalid or does not fit.
    pub fn new(job: Key, id: &str) -> Result<Self, RunKeyError> {
        if id.is_empty() || id.contains([' ', '\n', '@']) {
            return Err(RunKeyError::BadId);
        }
        let record = [job.as_str(), id].join("@").try_into();
        let record = record.map_err(|_| RunKeyError::TooLong)?;
        Ok(Self { job, record })
    }

    /// Returns the key that a runner holds while it works.
    pub fn job(&self) -> &Key {
        &self.job
    }

    /// Returns the key of the run's record: `job@id`.
    pub fn record(&self) -> &Key {
        &self.record
    }

    /// Returns the run's id.
    pub fn id(&self) -> &str {
        &self.record.as_str()[self.job.as_str().len() + 1..]
    }
}

/// A step of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
pub enum RunStep {
    /// Look for the record, and reserve room for it if there is none.
    Begin = 1,
    /// The same, and write the record now.
    BeginAtMostOnce = 2,
    /// Write the record, and release the job's grant.
    Finish = 3,
}
