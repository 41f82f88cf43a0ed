//! The types of the protocol's fields: key, token, owner, lease and wait. They can hold only valid
//! values, so no code after the decoder checks them again.

use std::borrow::Borrow;
use std::fmt;
use std::num::{NonZeroU8, ParseIntError, TryFromIntError};
use std::sync::Arc;

#[cfg(feature = "serde")]
use serde::{Deserialize, Serialize};

/// The longest key, in bytes of UTF-8.
pub const KEY_BYTES_MAX: usize = 128;

/// The longest lease in seconds; the shortest is 1.
pub const LEASE_SECONDS_MAX: u8 = 250;

/// A lock's name: 1 to [`KEY_BYTES_MAX`] bytes of UTF-8 without space (0x20) and newline (0x0A).
/// It is cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Arc<str>);

// Not derived, because that would make a `String` of each key on the way.
#[cfg(feature = "serde")]
impl Serialize for Key {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

#[cfg(feature = "serde")]
impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;

        impl serde::de::Visitor<'_> for Text {
            type Value = Key;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Key, E> {
                // The deserializer has checked that it is UTF-8.
                Key::check(text.as_bytes()).map_err(E::custom)?;
                Ok(Key(text.into()))
            }

            fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Key, E> {
                Key::from_bytes(bytes).map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Text)
    }
}

/// The reason why bytes are not a [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// There are no bytes.
    #[error("a key must not be empty")]
    Empty,
    /// There are more than [`KEY_BYTES_MAX`] bytes.
    #[error("a key has at most {KEY_BYTES_MAX} bytes")]
    TooLong,
    /// The bytes are not UTF-8.
    #[error("a key must be UTF-8")]
    NotUtf8,
    /// There is a space or a newline in them.
    #[error("a key must not contain a space or a newline")]
    Separator,
}

impl Key {
    /// Checks `bytes` and makes a key of them.
    ///
    /// # Errors
    ///
    /// [`KeyError`], if they are not a key.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Key;
    /// assert!(Key::from_bytes(b"order-1").is_ok());
    /// assert!(Key::from_bytes(b"order 1").is_err());
    /// ```
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, KeyError> {
        Self::check(bytes)?;
        let text = std::str::from_utf8(bytes).map_err(|_| KeyError::NotUtf8)?;
        Ok(Self(text.into()))
    }

    /// Checks everything but the encoding.
    fn check(bytes: &[u8]) -> Result<(), KeyError> {
        if bytes.is_empty() {
            return Err(KeyError::Empty);
        }
        if bytes.len() > KEY_BYTES_MAX {
            return Err(KeyError::TooLong);
        }
        if bytes.iter().any(|b| matches!(b, b' ' | b'\n')) {
            return Err(KeyError::Separator);
        }
        Ok(())
    }

    /// Returns the key as text.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Key;
    /// assert_eq!(Key::try_from("order-1").unwrap().as_str(), "order-1");
    /// ```
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key as a frame spells it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Key;
    /// assert_eq!(Key::try_from("é").unwrap().as_bytes(), [0xc3, 0xa9]);
    /// ```
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// Lets maps find a key by its text: both compare and hash alike.
impl Borrow<str> for Key {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for Key {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

/// Lets `==` compare a type that has `as_str` with a string, on either side.
macro_rules! compare_with_strings {
    ($type:ty) => {
        compare_with_strings!($type: str, &str, String);
    };
    ($type:ty: $($string:ty),*) => {$(
        impl PartialEq<$string> for $type {
            fn eq(&self, other: &$string) -> bool {
                self.as_str() == &other[..]
            }
        }

        impl PartialEq<$type> for $string {
            fn eq(&self, other: &$type) -> bool {
                other == self
            }
        }
    )*};
}
pub(crate) use compare_with_strings;

compare_with_strings!(Key);

impl TryFrom<String> for Key {
    type Error = KeyError;

    fn try_from(text: String) -> Result<Self, KeyError> {
        Self::from_bytes(text.as_bytes())
    }
}

impl TryFrom<&str> for Key {
    type Error = KeyError;

    fn try_from(text: &str) -> Result<Self, KeyError> {
        Self::from_bytes(text.as_bytes())
    }
}

/// Accepts the items of a `&[&str]`.
impl TryFrom<&&str> for Key {
    type Error = KeyError;

    fn try_from(text: &&str) -> Result<Self, KeyError> {
        Self::from_bytes(text.as_bytes())
    }
}

impl TryFrom<&String> for Key {
    type Error = KeyError;

    fn try_from(text: &String) -> Result<Self, KeyError> {
        Self::from_bytes(text.as_bytes())
    }
}

impl From<&Key> for Key {
    fn from(key: &Key) -> Self {
        key.clone()
    }
}

impl std::str::FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        Self::from_bytes(text.as_bytes())
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        key.0.as_ref().to_owned()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The fencing token of one grant. Each grant's token is greater than those of all grants before
/// it, whatever their keys. 0 is never granted, but a release may name it, like any other number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
pub struct Token(u64);

impl Token {
    /// Makes the token with this number, for example of one that was stored.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Token;
    /// assert!(Token::new(8) > Token::new(7));
    /// ```
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the token's number.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Token;
    /// assert_eq!(Token::new(7).get(), 7);
    /// ```
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<Token> for u64 {
    fn from(token: Token) -> Self {
        token.0
    }
}

/// Converts a token for a signed column, such as SQL's `bigint`.
impl TryFrom<Token> for i64 {
    type Error = TryFromIntError;

    fn try_from(token: Token) -> Result<Self, TryFromIntError> {
        token.0.try_into()
    }
}

impl std::str::FromStr for Token {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number that a client gives to one acquire, to know the answer by it. It proves nothing: a
/// grant belongs to the client that knows its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
pub struct Owner(pub u64);

/// The duration of a grant in whole seconds: 1 to [`LEASE_SECONDS_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(Serialize, Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "u8", into = "u8"))]
pub struct Lease(NonZeroU8);

/// The error for a number of seconds that is no lease: 0, or more than [`LEASE_SECONDS_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a lease is 1 to {LEASE_SECONDS_MAX} seconds, not {0}")]
pub struct LeaseError(pub u8);

impl Lease {
    /// Makes a lease of `seconds`.
    ///
    /// # Errors
    ///
    /// [`LeaseError`], if they are out of range.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Lease;
    /// assert!(Lease::from_seconds(250).is_ok());
    /// assert!(Lease::from_seconds(251).is_err());
    /// ```
    pub fn from_seconds(seconds: u8) -> Result<Self, LeaseError> {
        let valid = NonZeroU8::new(seconds).filter(|_| seconds <= LEASE_SECONDS_MAX);
        valid.map(Self).ok_or(LeaseError(seconds))
    }

    /// Returns the lease in seconds.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Lease;
    /// assert_eq!(Lease::from_seconds(30).map(Lease::seconds), Ok(30));
    /// ```
    pub fn seconds(self) -> u8 {
        self.0.get()
    }

    /// Returns the lease in nanoseconds.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Lease;
    /// assert_eq!(Lease::from_seconds(2).map(Lease::nanos), Ok(2_000_000_000));
    /// ```
    pub fn nanos(self) -> u64 {
        u64::from(self.seconds()) * 1_000_000_000
    }
}

impl TryFrom<u8> for Lease {
    type Error = LeaseError;

    fn try_from(seconds: u8) -> Result<Self, LeaseError> {
        Self::from_seconds(seconds)
    }
}

impl From<Lease> for u8 {
    fn from(lease: Lease) -> Self {
        lease.seconds()
    }
}

/// The longest time that an acquire may stay queued, in whole seconds: 0 to 255. 0 is one immediate
/// try.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Wait(pub u8);

impl Wait {
    /// Returns the wait in nanoseconds.
    ///
    /// # Examples
    ///
    /// ```
    /// # use ticketing_wire::Wait;
    /// assert_eq!(Wait(2).nanos(), 2_000_000_000);
    /// ```
    pub fn nanos(self) -> u64 {
        u64::from(self.0) * 1_000_000_000
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};

    use super::*;

    #[test]
    fn leases_and_waits_are_whole_seconds() {
        assert_eq!(
            Lease::from_seconds(250).map(Lease::nanos),
            Ok(250_000_000_000)
        );
        assert_eq!(Wait(255).nanos(), 255_000_000_000);
        assert_eq!(Lease::from_seconds(250).map(u8::from), Ok(250));
    }

    #[test]
    fn keys_and_tokens_are_shown_as_they_are() {
        let key: Key = "order-1".parse().unwrap();
        assert_eq!(format!("{key} {key:?}"), "order-1 \"order-1\"");
        assert_eq!(String::from(key), "order-1");
        assert_eq!(Token(42).to_string(), "42");
    }

    #[test]
    fn maps_find_a_key_by_its_text() {
        let key = Key::try_from("order-1".to_owned()).unwrap();
        assert_eq!(BTreeMap::from([(key.clone(), 1)]).get("order-1"), Some(&1));
        assert_eq!(HashMap::from([(key, 1)]).get("order-1"), Some(&1));
    }
}
