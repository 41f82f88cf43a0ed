//! Decides whether this node has applied what the cluster has committed.
//!
//! Handles: *a node that reports ready while it is still catching up.* During a rolling upgrade the
//! next node would then be stopped too early, and the cluster would have no quorum of nodes that
//! are up to date.
//!
//! A leader says in every message how far the log is committed. When contact with a leader begins,
//! the first index that it names becomes the goal, and the node has caught up when that is applied.
//! Under load the log grows meanwhile, so that the leader's newest index may never be reached at
//! the moment of a look. Once it has caught up, a node may therefore lag by [`LAG_ENTRIES_MAX`]; if
//! it is further behind, it gets a new goal.

/// Entries by which a node may lag and still count as caught up: about a second at full load.
const LAG_ENTRIES_MAX: u64 = 4096;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    state: State,
}

#[derive(Debug, Default, PartialEq)]
enum State {
    /// No leader says how far the log is committed.
    #[default]
    NoLeader,
    /// Everything up to this index has to be applied.
    Goal(u64),
    CaughtUp,
}

impl CatchUp {
    /// Takes what the leader says is committed (`None` without a leader) and what this node has
    /// applied. Returns true if the node has caught up.
    pub(crate) fn observe(&mut self, committed: Option<u64>, applied: Option<u64>) -> bool {
        let Some(committed) = committed else {
            self.state = State::NoLeader;
            return false;
        };
        if self.state == State::NoLeader {
            self.state = State::Goal(committed);
        }
        let behind = committed.saturating_sub(applied.unwrap_or(0)) > LAG_ENTRIES_MAX;
        let reached = match self.state {
            State::Goal(goal) => applied.is_some_and(|applied| applied >= goal),
            State::NoLeader | State::CaughtUp => true,
        };
        match (reached, behind) {
            (true, false) => self.state = State::CaughtUp,
            (true, true) => self.state = State::Goal(committed),
            (false, _) => {}
        }
        self.state == State::CaughtUp
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_leader_nothing_is_known() {
        let mut node = CatchUp::default();
        assert!(!node.observe(None, Some(10)));
    }

    #[test]
    fn what_the_leader_says_first_has_to_be_applied_and_no_more() {
        let mut node = CatchUp::default();
        assert!(!node.observe(Some(10), None));
        assert!(!node.observe(Some(20), Some(9)));
        assert!(node.observe(Some(30), Some(10)));
        assert!(node.observe(Some(LAG_ENTRIES_MAX + 10), Some(10)));
    }

    #[test]
    fn a_node_that_falls_far_behind_has_to_catch_up_again() {
        let mut node = CatchUp::default();
        assert!(node.observe(Some(0), Some(0)));
        let far = LAG_ENTRIES_MAX + 1;
        assert!(!node.observe(Some(far), Some(0)));
        assert!(!node.observe(Some(far + 5), Some(far - 1)));
        assert!(node.observe(Some(far + 5), Some(far)));
    }

    #[test]
    fn a_leader_found_again_sets_a_new_goal() {
        let mut node = CatchUp::default();
        assert!(node.observe(Some(5), Some(5)));
        assert!(!node.observe(None, Some(5)));
        assert!(!node.observe(Some(8), Some(7)));
        assert!(node.observe(Some(9), Some(8)));
    }
}
