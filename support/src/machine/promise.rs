//! The votes and acknowledgements that a node sends, in a form that a simulation can check against
//! its disk.

/// A statement to a peer that has to hold after a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// This node votes for no other candidate in this term. It may be the candidate itself.
    Vote {
        /// The term.
        term: u64,
        /// The candidate's node id.
        candidate: u64,
    },
    /// This node follows the leader of a term, and has its log up to an entry.
    Entries {
        /// The leader's term.
        term: u64,
        /// The term and index of the entry; `None` if no entry is acknowledged.
        last: Option<(u64, u64)>,
    },
}
