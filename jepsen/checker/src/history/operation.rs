//! Calls and faults with their ends, as checkers see them.

use serde::{Deserialize, Serialize};

use super::event::{Answer, Call, FaultBegan, FaultEnded, OpId, Refusal, S, Terms, UnknownReason};

/// The end of a call that has none.
pub(super) const NEVER: u64 = u64::MAX;

/// A call and its end. Times are in nanoseconds since the run began.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    pub id: OpId,
    pub client: u32,
    pub call: Call,
    /// Just before anything was sent.
    pub called: u64,
    /// When the server had surely read the acquire and queued it or served it, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrived: Option<u64>,
    /// When its end was known; `u64::MAX` if never.
    #[serde(default = "never", skip_serializing_if = "is_never")]
    pub ended: u64,
    pub outcome: Outcome,
}

fn never() -> u64 {
    NEVER
}

#[allow(clippy::trivially_copy_pass_by_ref)] // Serde asks for it.
fn is_never(at: &u64) -> bool {
    *at == NEVER
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was answered.
    Ok(Answer),
    /// It was surely not done.
    Fail(Refusal),
    /// It may have been done, or may yet be.
    Info(UnknownReason),
}

impl Outcome {
    /// Returns the token of a grant.
    pub fn token(self) -> Option<u64> {
        match self {
            Self::Ok(Answer::Granted { token, .. }) => Some(token),
            _ => None,
        }
    }
}

/// A grant that a client was told of.
#[derive(Clone, Copy, Debug)]
pub struct Grant<'a> {
    pub op: &'a Operation,
    pub key: &'a str,
    pub token: u64,
    /// In nanoseconds.
    pub lease: u64,
    /// Until when the answer promised the lock.
    pub valid_until: Option<u64>,
    pub terms: Terms,
}

impl Operation {
    /// Returns a call that has no end yet.
    pub(super) fn open(id: OpId, client: u32, call: Call, called: u64) -> Self {
        Self {
            id,
            client,
            call,
            called,
            arrived: None,
            ended: NEVER,
            outcome: Outcome::Info(UnknownReason::Open),
        }
    }

    /// Returns the grant that it came to.
    pub fn grant(&self) -> Option<Grant<'_>> {
        match (&self.call, self.outcome) {
            (
                Call::Acquire {
                    key,
                    lease_s,
                    terms,
                    ..
                },
                Outcome::Ok(Answer::Granted { token, valid_until }),
            ) => Some(Grant {
                op: self,
                key,
                token,
                lease: u64::from(*lease_s) * S,
                valid_until,
                terms: *terms,
            }),
            _ => None,
        }
    }
}

/// A fault from its beginning to its end.
#[derive(Clone, Debug, PartialEq)]
pub struct FaultPeriod {
    pub began: u64,
    /// `u64::MAX` if it never ended.
    pub ended: u64,
    pub begin: FaultBegan,
    pub end: Option<FaultEnded>,
}

impl FaultPeriod {
    /// Returns how often it was seen to happen.
    pub fn evidence(&self) -> u64 {
        self.end.as_ref().map_or(0, |end| end.evidence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run of 90 minutes has some 30 million calls, which are judged together.
    #[test]
    fn a_call_takes_little_memory() {
        assert!(size_of::<Operation>() <= 128);
    }
}
