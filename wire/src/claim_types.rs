//! The types of the fields of claims and watches. They hold valid values only.

use std::fmt;

#[cfg(feature = "serde")]
use serde::{Deserialize, Serialize};

use crate::types::compare_with_strings;

/// The length of a claim.
pub const CLAIM_BYTES: usize = 16;

/// The longest label, in bytes of UTF-8.
pub const LABEL_BYTES_MAX: usize = 128;

/// The maximum number of holders of one key.
pub const HOLDERS_MAX: u16 = 1024;

/// The random id of one call. It is a secret, so it has no `Display`, and `Debug` hides it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "[u8; CLAIM_BYTES]"))]
pub struct Claim([u8; CLAIM_BYTES]);

impl Claim {
    /// Makes a claim of random bytes. Returns `None` if all are zero, which is what a buffer that
    /// was never filled contains: two such clients would replace each other's grants.
    pub fn new(bytes: [u8; CLAIM_BYTES]) -> Option<Self> {
        (bytes != [0; CLAIM_BYTES]).then_some(Self(bytes))
    }

    /// Returns the secret bytes.
    pub fn to_bytes(self) -> [u8; CLAIM_BYTES] {
        self.0
    }
}

impl TryFrom<[u8; CLAIM_BYTES]> for Claim {
    type Error = &'static str;

    fn try_from(bytes: [u8; CLAIM_BYTES]) -> Result<Self, Self::Error> {
        Self::new(bytes).ok_or("a claim must not be all zeros")
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Claim(..)")
    }
}

/// Text by which a holder describes itself: up to [`LABEL_BYTES_MAX`] bytes of UTF-8 without a
/// newline. It may be empty. It is untrusted input, so escape it for a terminal or a page.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String"))]
pub struct Label(Box<str>);

/// The reason why bytes are not a [`Label`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    /// There are more than [`LABEL_BYTES_MAX`] bytes.
    #[error("a label has at most {LABEL_BYTES_MAX} bytes")]
    TooLong,
    /// The bytes are not UTF-8.
    #[error("a label must be UTF-8")]
    NotUtf8,
    /// There is a newline in them.
    #[error("a label must not contain a newline")]
    Newline,
}

impl Label {
    /// Checks `bytes` and makes a label of them.
    ///
    /// # Errors
    ///
    /// [`LabelError`], if they are not a label.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, LabelError> {
        let text = std::str::from_utf8(bytes).map_err(|_| LabelError::NotUtf8)?;
        Self::check(text).map(|()| Self(text.into()))
    }

    /// Checks that `text` is a label, without copying it.
    ///
    /// # Errors
    ///
    /// [`LabelError`], if it is not.
    pub fn check(text: &str) -> Result<(), LabelError> {
        if text.len() > LABEL_BYTES_MAX {
            Err(LabelError::TooLong)
        } else if text.contains('\n') {
            Err(LabelError::Newline)
        } else {
            Ok(())
        }
    }

    /// Returns the label as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for Label {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

compare_with_strings!(Label);

impl TryFrom<String> for Label {
    type Error = LabelError;

    fn try_from(text: String) -> Result<Self, LabelError> {
        Self::check(&text).map(|()| Self(text.into()))
    }
}

impl TryFrom<&str> for Label {
    type Error = LabelError;

    fn try_from(text: &str) -> Result<Self, LabelError> {
        Self::from_bytes(text.as_bytes())
    }
}

impl std::str::FromStr for Label {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        text.try_into()
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The number of holders that an acquire accepts, itself included: 1 to [`HOLDERS_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "u16"))]
pub struct Limit(u16);

/// The error for a number that is no [`Limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a limit is 1 to {HOLDERS_MAX} holders, not {0}")]
pub struct LimitError(pub u16);

impl Limit {
    /// The limit of an exclusive lock, and of every acquire at level 1.
    pub const EXCLUSIVE: Self = Self(1);

    /// The limit of a reader.
    pub const SHARED: Self = Self(HOLDERS_MAX);

    /// Makes a limit of `holders`.
    ///
    /// # Errors
    ///
    /// [`LimitError`], if the number is out of range.
    pub fn new(holders: u16) -> Result<Self, LimitError> {
        if (1..=HOLDERS_MAX).contains(&holders) {
            Ok(Self(holders))
        } else {
            Err(LimitError(holders))
        }
    }

    /// Returns the number of holders.
    pub fn get(self) -> u16 {
        self.0
    }
}

impl TryFrom<u16> for Limit {
    type Error = LimitError;

    fn try_from(holders: u16) -> Result<Self, LimitError> {
        Self::new(holders)
    }
}

/// A hash of the holders of a key. It is the same on every node, and has no order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Version(pub u64);

impl Version {
    /// The version that no state has. A watch that names it is answered at once.
    pub const NONE: Self = Self(0);
}
