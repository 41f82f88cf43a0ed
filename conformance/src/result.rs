//! The name and the result of a case.

use wire::level2::Level;

/// The start of the name of each case that needs level 2.
pub(crate) const LEVEL_2_PREFIX: &str = "2/";

/// Returns the level that the case with this name needs.
pub(crate) fn level_of(name: &str) -> Level {
    match name.starts_with(LEVEL_2_PREFIX) {
        true => Level::Two,
        false => Level::One,
    }
}

/// The result of one case.
#[derive(Debug)]
pub struct CaseResult {
    /// The name of the case.
    pub name: &'static str,
    /// The duty that it checks, in one sentence.
    pub duty: &'static str,
    /// How it ended.
    pub verdict: Verdict,
    /// All that happened, one line each, with the seconds since the begin of the case.
    pub seen: Vec<String>,
}

/// The end of a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The duty was done.
    Passed,
    /// The case needs something that is not there; this says what.
    NotRun(&'static str),
    /// The client or server made this mistake.
    Failed(String),
}
