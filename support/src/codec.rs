//! The binary encoding of the workspace: bincode with fixed options, and a version byte in front of
//! it where bytes outlive the build that wrote them.
//!
//! **Limits.** Peers and disks may send anything, so decoding is bounded twice. Input that is
//! longer than the caller's limit is refused unread. And bincode counts what it reads and allocates
//! against the same limit; without one, eight hostile bytes that announce a length make it allocate
//! gigabytes. Trailing bytes are refused: a value that does not fill its frame was written by
//! something else.
//!
//! **Versions.** What outlives its build begins with one byte, the
//! [format version](crate::format_version) that it was written in. A build refuses a version that
//! it does not read, in a line that says so. It never guesses: a replica that reads an entry in
//! another way than its peers has diverged for good. Each [`Format`] is decoded in one place. As
//! long as it is the same in all versions, [`Format::decode`] does it; once a version has changed
//! it, there is a `match` on that byte, and another one where the format is encoded.
//!
//! **Changes.** Integers have a fixed width, little endian. An option that changes here needs a new
//! version in every format. Types whose encoding is empty must not be elements of a sequence: the
//! limit cannot count them.

use bincode::Options;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format_version::{VERSION_MAX, VERSION_MIN};
use crate::large_buffer;

/// The reason why bytes cannot be read, or a value cannot be encoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input is longer than the caller allows.
    #[error("{bytes} bytes where at most {bytes_max} are allowed")]
    TooLong {
        /// Length of the input.
        bytes: usize,
        /// The caller's limit.
        bytes_max: usize,
    },
    /// The bytes are not an encoding of the type, or the value cannot be encoded.
    #[error("not a valid encoding: {0}")]
    Invalid(String),
    /// The bytes were written in a format version that this build does not read.
    #[error("{what} has format version {found}, and {}", Advice(*found))]
    UnknownVersion {
        /// The name of the format.
        what: &'static str,
        /// The version of the bytes.
        found: u8,
    },
    /// The bytes have a known version, but no build writes them.
    #[error("{what} is damaged: {why}")]
    Damaged {
        /// The name of the format.
        what: &'static str,
        /// The check that failed.
        why: String,
    },
}

/// Tells which versions this build reads, and which build to start for another one.
#[derive(Clone, Copy, Debug)]
pub struct Advice(pub u8);

impl std::fmt::Display for Advice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0 < VERSION_MIN {
            let version = self.0;
            write!(
                f,
                "this build reads from {VERSION_MIN} on: start one that reads {version}"
            )
        } else {
            write!(
                f,
                "this build reads up to {VERSION_MAX}: start the newer build again"
            )
        }
    }
}

impl From<bincode::Error> for Error {
    fn from(error: bincode::Error) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// Encodes a value into a buffer of its own.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut bytes = buffer_for(value);
    encode_into(value, &mut bytes)?;
    Ok(bytes)
}

/// Appends the encoding of a value to `bytes`. After an error `bytes` is as it was.
pub fn encode_into<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) -> Result<(), Error> {
    let length = bytes.len();
    let encoded = options().serialize_into(&mut *bytes, value);
    if encoded.is_err() {
        bytes.truncate(length);
    }
    Ok(encoded?)
}

/// Decodes a value that fills `bytes`, which may be at most `bytes_max` long.
pub fn decode<T: DeserializeOwned>(bytes: &[u8], bytes_max: usize) -> Result<T, Error> {
    if bytes.len() > bytes_max {
        return Err(Error::TooLong {
            bytes: bytes.len(),
            bytes_max,
        });
    }
    let options = options().with_limit(bytes.len() as u64);
    Ok(options.deserialize(bytes)?)
}

/// Returns a buffer with room for `value`, a version and a checksum.
fn buffer_for<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    // A value without a size fails when it is encoded.
    let bytes = options().serialized_size(value).unwrap_or(0);
    large_buffer::with_capacity(bytes as usize + 5)
}

fn options() -> impl Options {
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .reject_trailing_bytes()
}

/// An encoding that begins with its format version.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// The name of the format, for messages.
    pub what: &'static str,
}

impl Format {
    /// Encodes the version and `value`.
    pub fn encode<T: Serialize>(self, version: u8, value: &T) -> Vec<u8> {
        let mut bytes = buffer_for(value);
        bytes.push(version);
        encode_into(value, &mut bytes)
            .expect("memory takes all bytes, and our types have only sequences of known length");
        bytes
    }

    /// Splits bytes into their version, which is one that this build reads, and the rest.
    pub fn split(self, bytes: &[u8]) -> Result<(u8, &[u8]), Error> {
        match bytes.split_first() {
            None => Err(self.damaged("it is empty")),
            Some((&version, body)) if (VERSION_MIN..=VERSION_MAX).contains(&version) => {
                Ok((version, body))
            }
            Some((&version, _)) => Err(self.unknown(version)),
        }
    }

    /// Decodes a value that is encoded alike in all versions that this build reads. Allocates only
    /// in proportion to the length of `bytes`.
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, Error> {
        self.decode_body(self.split(bytes)?.1)
    }

    /// Decodes a value that fills `body`, the bytes after the version.
    pub fn decode_body<T: DeserializeOwned>(self, body: &[u8]) -> Result<T, Error> {
        decode(body, body.len()).map_err(|error| self.damaged(error))
    }

    /// Makes the error for a version that this build does not read.
    pub fn unknown(self, version: u8) -> Error {
        Error::UnknownVersion {
            what: self.what,
            found: version,
        }
    }

    /// Makes the error for bytes that failed a check.
    pub fn damaged(self, why: impl ToString) -> Error {
        Error::Damaged {
            what: self.what,
            why: why.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn values_come_back_as_they_were() {
        let value = (
            7_u64,
            Bytes::from_static(b"payload"),
            Some("name".to_owned()),
        );
        let bytes = encode(&value).unwrap();
        assert_eq!(
            decode::<(u64, Bytes, Option<String>)>(&bytes, bytes.len()).unwrap(),
            value
        );
    }

    #[test]
    fn trailing_bytes_are_refused() {
        let mut bytes = encode(&7_u64).unwrap();
        bytes.push(0);
        assert!(matches!(decode::<u64>(&bytes, 100), Err(Error::Invalid(_))));
    }

    #[test]
    fn longer_input_than_allowed_is_refused_unread() {
        let bytes = encode(&7_u64).unwrap();
        assert!(matches!(
            decode::<u64>(&bytes, 7),
            Err(Error::TooLong {
                bytes: 8,
                bytes_max: 7
            })
        ));
    }

    #[test]
    fn a_hostile_length_allocates_nothing() {
        for length in [9, 1 << 20, 1 << 31, u64::MAX] {
            let bytes = encode(&length).unwrap();
            assert!(decode::<Bytes>(&bytes, 1 << 30).is_err());
            assert!(decode::<Vec<u64>>(&bytes, 1 << 30).is_err());
            assert!(decode::<String>(&bytes, 1 << 30).is_err());
        }
    }
}
