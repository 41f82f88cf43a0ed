//! The client behind a grant, as the log records it from format version 2 on.

use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};
use wire::{Claim, Label, Limit};

use crate::identity::NAME_BYTES_MAX;

/// The client that requests a grant, and then holds it. The command, the table and the leader's
/// mirror share one copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Unchecked")]
pub struct Applicant {
    /// The number of holders that it accepts.
    pub limit: Limit,
    /// `None` for an acquire of level 1, and for a grant that has become sticky or was restored
    /// from a backup.
    pub claim: Option<Claim>,
    /// The number of this attempt under the claim. A retry has a higher number.
    pub attempt: u32,
    /// The length of the label at the start of `text`.
    label_bytes: u8,
    /// The label, followed by the identity's name. The two share one allocation, because a full
    /// table has 65,536 applicants.
    text: Box<str>,
}

/// An [`Applicant`] that has been decoded, but not validated yet.
#[derive(Deserialize)]
struct Unchecked {
    limit: Limit,
    claim: Option<Claim>,
    attempt: u32,
    label_bytes: u8,
    text: Box<str>,
}

impl Applicant {
    /// Describes an acquire of level 1 by the identity with this name.
    pub fn exclusive(identity: &str) -> Self {
        Self {
            limit: Limit::EXCLUSIVE,
            claim: None,
            attempt: 0,
            label_bytes: 0,
            text: identity.into(),
        }
    }

    /// Returns the placeholder for the holder of a grant from format version 1, whose commands name
    /// no client. The placeholder is exclusive, and its identity's name is empty. No real identity
    /// has an empty name, so the two cannot be confused.
    pub fn unrecorded() -> Arc<Self> {
        static SHARED: LazyLock<Arc<Applicant>> = LazyLock::new(|| Applicant::exclusive("").into());
        Arc::clone(&SHARED)
    }

    /// Returns true if the log names this client, and false for the placeholder
    /// [`unrecorded`](Self::unrecorded).
    pub fn is_recorded(&self) -> bool {
        // These are the placeholder's fields.
        !(self.text.is_empty()
            && self.limit == Limit::EXCLUSIVE
            && self.claim.is_none()
            && self.attempt == 0)
    }

    /// Describes an acquire of level 2 by the identity with this name.
    pub fn claiming(identity: &str, acquire: &wire::ClaimedAcquire) -> Self {
        let label = acquire.label.as_str();
        Self {
            limit: acquire.limit,
            claim: Some(acquire.claim),
            attempt: acquire.attempt,
            label_bytes: u8::try_from(label.len()).expect("a label has at most 128 bytes"),
            text: [label, identity].concat().into(),
        }
    }

    /// Describes the holder of a sticky grant, which has no claim.
    pub(super) fn sticky(identity: &str, limit: Limit, label: &str) -> Arc<Self> {
        Arc::new(Self {
            limit,
            claim: None,
            attempt: 0,
            label_bytes: u8::try_from(label.len()).expect("a label has at most 128 bytes"),
            text: [label, identity].concat().into(),
        })
    }

    /// Returns true if both the claim and the identity are this applicant's. A request must pass
    /// this check to make the grant sticky, or to run a job under it. The claim alone is not
    /// enough: if a client of another identity learned the claim, it could move the grant into its
    /// own quota.
    pub(crate) fn is_claimed_by(&self, claim: Claim, identity: &str) -> bool {
        self.claim == Some(claim) && self.identity() == identity
    }

    /// Returns the client's description of itself, which may be empty.
    pub fn label(&self) -> &str {
        &self.text[..self.label_bytes.into()]
    }

    /// Returns the name of its identity.
    pub fn identity(&self) -> &str {
        &self.text[self.label_bytes.into()..]
    }
}

impl TryFrom<Unchecked> for Applicant {
    type Error = &'static str;

    fn try_from(read: Unchecked) -> Result<Self, Self::Error> {
        // Reject an empty name, so that decoded bytes cannot pose as the placeholder `unrecorded`.
        // The placeholder itself is never encoded.
        let is_name = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len());
        match read.text.split_at_checked(read.label_bytes.into()) {
            Some((label, name)) if Label::check(label).is_ok() && is_name(name) => Ok(Self {
                limit: read.limit,
                claim: read.claim,
                attempt: read.attempt,
                label_bytes: read.label_bytes,
                text: read.text,
            }),
            _ => Err("a label or the name of an identity is invalid"),
        }
    }
}

/// Returns true if an acquire with `limit` may join holders with the limits `others`. The number of
/// holders afterwards must be within every one of these limits.
pub(crate) fn fits(limit: Limit, others: impl IntoIterator<Item = Limit>) -> bool {
    // The count begins at 1, for the new acquire itself.
    let (mut count, mut smallest) = (1, limit);
    others.into_iter().all(|other| {
        count += 1;
        smallest = smallest.min(other);
        count <= smallest.get()
    })
}
