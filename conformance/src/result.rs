//! The name and the result of a case.

use wire::Level;

/// Returns the level that the case with this name needs. Above level 1 its name starts with that.
pub fn level_of(name: &str) -> Level {
    match name.split_once('/') {
        None => Level::One,
        Some(("2", _)) => Level::Two,
        Some(("3", _)) => Level::Three,
        Some(_) => Level::Four,
    }
}

/// Returns the name of a case without its level.
fn bare_name(name: &str) -> &str {
    name.split_once('/').map_or(name, |(_, bare)| bare)
}

/// Returns the name under which a case is repeated at a higher level.
pub(crate) fn name_at(level: Level, name: &str) -> String {
    format!("{}/{}", level as u8, bare_name(name))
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
