//! The report of a checker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::{Call, MS, OpId, Operation, Outcome, Terms};

/// How many situations of each kind the checkers have judged. A check that met none shows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judged(pub(crate) BTreeMap<String, usize>);

impl Judged {
    pub(crate) fn add(&mut self, kind: &str, count: usize) {
        if count > 0 {
            *self.0.entry(kind.to_owned()).or_default() += count;
        }
    }

    /// Lists the kinds that occurred, each after a comma.
    pub fn text(&self) -> String {
        let kinds = self
            .0
            .iter()
            .map(|(kind, count)| format!(", {count} {kind}"));
        Vec::from_iter(kinds).concat()
    }
}

/// A promise that was broken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The name of the checker that found it.
    pub checker: String,
    /// The key that it is about, if there is one.
    pub key: Option<String>,
    /// In nanoseconds since the run began.
    pub at: u64,
    /// The calls that show it.
    pub ops: Vec<OpId>,
    /// In words.
    pub text: String,
}

impl Violation {
    /// Makes one that calls of a key show.
    pub(super) fn at_key(key: &str, at: u64, ops: &[&Operation], text: impl Into<String>) -> Self {
        let described: Vec<String> = ops.iter().map(|op| describe(op)).collect();
        Self {
            checker: String::new(),
            key: Some(key.to_owned()),
            at,
            ops: ops.iter().map(|op| op.id).collect(),
            text: format!("{}: {}", text.into(), described.join("; ")),
        }
    }

    /// Makes one that events of a key show.
    pub(super) fn of_events(key: &str, at: u64, text: String) -> Self {
        Self {
            key: Some(key.to_owned()),
            ..Self::general(at, format!("{key}: {text}"))
        }
    }

    /// Makes one that is about no single key.
    pub(super) fn general(at: u64, text: String) -> Self {
        Self {
            checker: String::new(),
            key: None,
            at,
            ops: Vec::new(),
            text,
        }
    }
}

/// Puts a call and its end into words.
pub(crate) fn describe(op: &Operation) -> String {
    let call = match &op.call {
        Call::Acquire {
            wait_s,
            lease_s,
            terms,
            ..
        } if *terms == Terms::default() => format!("acquire wait {wait_s} s lease {lease_s} s"),
        Call::Acquire {
            wait_s,
            lease_s,
            terms,
            ..
        } => format!(
            "acquire wait {wait_s} s lease {lease_s} s limit {} claim {} attempt {}{}",
            terms.limit,
            terms.claim,
            terms.attempt,
            if terms.urgent { " urgent" } else { "" }
        ),
        Call::Renew {
            token,
            lease_s,
            claim,
            ..
        } => format!("renewal of token {token} lease {lease_s} s claim {claim}"),
        Call::Withdraw { claim, token, .. } => format!("withdrawal of claim {claim} token {token}"),
        Call::Release { token, .. } => format!("release of token {token}"),
    };
    let outcome = match op.outcome {
        Outcome::Ok(answer) => format!("{answer:?}"),
        Outcome::Fail(why) => format!("refused, {why:?}"),
        Outcome::Info(why) => format!("unknown, {why:?}"),
    };
    let ended = match op.ended {
        u64::MAX => "never".to_owned(),
        at => ms(at),
    };
    format!(
        "#{} client {} {call} called {} ended {ended} ({outcome})",
        op.id,
        op.client,
        ms(op.called)
    )
}

/// Writes nanoseconds as milliseconds, with all digits.
pub(super) fn ms(ns: u64) -> String {
    format!("{}.{:06} ms", ns / MS, ns % MS)
}
