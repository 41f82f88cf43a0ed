//! The reasons for which a server refuses a frame or a session.

/// The reason in an `E`. Only `NoLeader` and `NotActive` leave the connection open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The op is unknown, or its level was not offered.
    BadOp,
    /// The input ended or stalled inside a frame, or a frame is malformed.
    BadRequest,
    /// The lease is out of range.
    BadLease,
    /// The key is invalid.
    BadKey,
    /// There is no newline within the limit.
    LineTooLong,
    /// The digest proves no valid auth token.
    AuthFailed,
    /// This node follows and knows no leader.
    NoLeader,
    /// This node does not serve at present.
    NotActive,
    /// The limit is out of range.
    BadLimit,
    /// The claim is all zeros.
    BadClaim,
    /// The label is too long or not UTF-8.
    BadLabel,
    /// The holder name is invalid.
    BadHolder,
}

impl Reason {
    /// All reasons that this version knows.
    pub const ALL: [Self; 12] = [
        Self::BadOp,
        Self::BadRequest,
        Self::BadLease,
        Self::BadKey,
        Self::LineTooLong,
        Self::AuthFailed,
        Self::NoLeader,
        Self::NotActive,
        Self::BadLimit,
        Self::BadClaim,
        Self::BadLabel,
        Self::BadHolder,
    ];

    /// Returns the reason as an `E` spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadOp => "bad_op",
            Self::BadRequest => "bad_request",
            Self::BadLease => "bad_lease",
            Self::BadKey => "bad_key",
            Self::LineTooLong => "line_too_long",
            Self::AuthFailed => "auth_failed",
            Self::NoLeader => "no_leader",
            Self::NotActive => "not_active",
            Self::BadLimit => "bad_limit",
            Self::BadClaim => "bad_claim",
            Self::BadLabel => "bad_label",
            Self::BadHolder => "bad_holder",
        }
    }

    /// Returns the reason that an `E` spells like this, if this version knows it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|reason| reason.as_str().as_bytes() == bytes)
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}
