//! A line of the adapter's output.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::case::Outcome;

/// A line in which the client reports what became of a call.
#[derive(Debug, Deserialize)]
pub(super) struct Report {
    pub(super) call: String,
    pub(super) outcome: Outcome,
    /// In decimal digits: the numbers of JSON are not exact in every language.
    pub(super) token: Option<String>,
    /// The token of each key, for a call with several keys.
    pub(super) tokens: Option<BTreeMap<String, String>>,
    pub(super) remaining_ms: Option<u64>,
    pub(super) slot: Option<u16>,
    pub(super) holders: Option<Vec<ReportedHolder>>,
    /// The record of a run that was skipped.
    pub(super) label: Option<String>,
    #[serde(default)]
    pub(super) reason: String,
}

/// One holder in the list of a watch.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct ReportedHolder {
    pub(super) token: String,
    pub(super) label: String,
}

impl Outcome {
    /// Returns true for the result of a manual renewal, which may overtake the lost signal or be
    /// overtaken by it.
    pub(super) fn is_of_renewal(self) -> bool {
        matches!(self, Self::Renewed | Self::NotRenewed)
    }
}
