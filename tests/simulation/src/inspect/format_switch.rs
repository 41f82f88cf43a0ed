//! Level 2 is served only after the switch to format version 2. Before it, a member may be unable
//! to read a claim in the log.

use checker::Violation;
use checker::history::{History, MS};

use crate::cluster::Cluster;
use crate::context::now_ms;

/// The first format version that has the commands of level 2.
const LEVEL2_VERSION: u8 = 2;

/// The longest time that the switch may go unseen because its leader crashed, in milliseconds.
const UNSEEN_MS_MAX: u64 = 2_000;

/// The time of the first look at which a node wrote the formats of level 2.
#[derive(Default)]
pub(crate) struct FormatSwitch {
    seen_ms: Option<u64>,
}

impl FormatSwitch {
    pub(crate) fn look(&mut self, cluster: &Cluster) {
        let mut states = cluster.nodes.iter().filter_map(|host| host.seen.as_ref());
        if self.seen_ms.is_none() && states.any(|seen| seen.version_written >= LEVEL2_VERSION) {
            self.seen_ms = Some(now_ms());
        }
    }

    /// Returns a grant under a claim that came before the switch.
    pub(crate) fn early_claim(&self, history: &History) -> Option<Violation> {
        let first = history.first_claimed_grant()?;
        let latest = first.op.ended / MS + UNSEEN_MS_MAX;
        self.seen_ms
            .is_none_or(|seen| seen > latest)
            .then(|| Violation {
                checker: "format_switch".to_owned(),
                key: Some(first.key.to_owned()),
                at: first.op.ended,
                ops: vec![first.op.id],
                text: "a claim was granted before the switch to format version 2".to_owned(),
            })
    }
}
