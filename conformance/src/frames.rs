//! Helpers for attributes and replies, shared by the cases for clients and for servers.

use wire::{Attributes, Owner, Reply};

/// Attributes as a case writes them: names and values.
pub(crate) type Pairs = &'static [(&'static str, &'static str)];

pub(crate) fn attributes(pairs: Pairs) -> Attributes {
    let none = Attributes::default();
    pairs
        .iter()
        .fold(none, |all, (name, value)| all.with(name, value))
}

/// Checks that `found` includes the `expected` attributes.
pub(crate) fn check_attributes(found: &Attributes, expected: Pairs) -> Result<(), String> {
    match expected
        .iter()
        .find(|(name, value)| found.get(name) != Some(value))
    {
        Some((name, value)) => Err(format!("`+{name} {value}` is missing from {found:?}")),
        None => Ok(()),
    }
}

/// Formats attributes for the trace, where they precede their frame.
pub(crate) fn shown(attributes: &Attributes) -> String {
    let frames = attributes
        .iter()
        .map(|(name, value)| ["+", name, " ", value, ", "].concat());
    frames.collect()
}

pub(crate) fn owner_of(reply: &Reply) -> Option<Owner> {
    match reply {
        Reply::Granted { owner, .. }
        | Reply::TimedOut { owner, .. }
        | Reply::Busy { owner, .. }
        | Reply::Claimed { owner, .. }
        | Reply::Refused { owner, .. }
        | Reply::Renewed { owner, .. }
        | Reply::Withdrawn { owner, .. }
        | Reply::Sticky { owner, .. }
        | Reply::Run { owner, .. }
        | Reply::Holders { owner, .. } => Some(*owner),
        _ => None,
    }
}
