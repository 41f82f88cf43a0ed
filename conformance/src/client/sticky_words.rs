//! The words in which the cases for sticky locks and runs are written. A call's key is its name.

use serde_json::{Value, json};
use wire::Cause;

use super::once_options::OnceOptions;

/// The holder name of every call.
pub(super) const HOLDER: &str = "höst-1";

/// The wait of every call that has one.
pub(super) const WAIT_S: u16 = 60;

/// The label of every run.
pub(super) const RUNNER: &str = "me";

/// The label of every record that a node reports.
pub(super) const RECORD: &str = "another host exit 3";

/// A call that the client is told to make.
#[derive(Clone, Copy, Debug)]
pub(super) enum Task {
    /// `None` is a lease without an end.
    Acquire {
        lease_s: Option<u32>,
    },
    /// `None` is the grant's own lease.
    Renew {
        lease_s: Option<u32>,
    },
    Release {
        token: Option<u64>,
    },
    Once(OnceOptions),
}

/// A request that only these calls send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// `s` as a renewal, or for an acquire in the acquire form.
    ByName,
    /// `s` with the token and the claim of a short grant.
    Convert,
    /// `s` in the look-up form.
    LookUp,
    /// `x`.
    Unstick,
    Begin,
    BeginAtMostOnce,
    Finish,
}

/// The answer to a [`Frame`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// `S`. `None` is a lease without an end.
    Holds { token: u64, left_ms: Option<u64> },
    /// `b`.
    Denied(Cause),
    /// `d`.
    Unstuck(bool),
    /// `U` with `recorded` 0.
    NoRecord,
    /// `U` with `recorded` 1.
    Recorded,
}

impl Task {
    /// Returns the line for the adapter.
    pub(super) fn instruction(self, call: &str) -> Value {
        let (mut line, optional) = match self {
            Self::Acquire { lease_s } => (
                json!({
                    "do": "acquire_sticky", "holder": HOLDER, "lease_s": lease_s, "wait_s": WAIT_S,
                }),
                json!({}),
            ),
            Self::Renew { lease_s } => (
                json!({ "do": "renew_sticky", "holder": HOLDER }),
                json!({ "lease_s": lease_s }),
            ),
            Self::Release { token } => (
                json!({ "do": "release_sticky", "holder": HOLDER }),
                json!({ "token": token.map(|token| token.to_string()) }),
            ),
            Self::Once(options) => (json!({ "do": "once", "label": RUNNER }), options.fields()),
        };
        (line["call"], line["key"]) = (call.into(), call.into());
        with_fields(line, &optional)
    }
}

/// Adds those of the `optional` fields to an instruction that are neither null nor false.
pub(super) fn with_fields(mut line: Value, optional: &Value) -> Value {
    for (name, value) in optional.as_object().into_iter().flatten() {
        if !value.is_null() && *value != false {
            line[name] = value.clone();
        }
    }
    line
}
