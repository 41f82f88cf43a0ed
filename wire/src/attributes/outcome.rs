//! How a run has ended.

use std::fmt;

/// How a run has ended. The position of a variant is its number in the log and in snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "lowercase"))]
#[non_exhaustive]
pub enum RunOutcome {
    /// The work succeeded.
    Ok,
    /// The work ended with an error.
    Failed,
    /// The run has begun, and no runner has reported its end.
    Started,
}

impl RunOutcome {
    /// Returns the outcome with this [name](Self::as_str).
    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = [Self::Ok, Self::Failed, Self::Started].into_iter();
        all.find(|outcome| outcome.as_str() == name)
    }

    /// Reads the outcome from the end of a record's label, which is all that level 3 has. Whatever
    /// does not report a success or a start is a failure.
    pub fn of_label(label: &str) -> Self {
        let mut words = label.rsplit(' ');
        match (words.next(), words.next()) {
            (Some("ok"), _) | (Some("0"), Some("exit")) => Self::Ok,
            (Some("started"), _) => Self::Started,
            _ => Self::Failed,
        }
    }

    /// Returns `ok`, `failed` or `started`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Started => "started",
        }
    }
}

impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
