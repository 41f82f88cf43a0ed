//! A node never ends by itself, whatever the network, its peers, its clients or its wall clock do,
//! and never panics.
//!
//! Only damaged data excuses its end, and only with the line that tells the operator so. After an
//! old copy was put in the place of its data, the node *has to* end: with what the copy lacks, it
//! would forget grants. (The harness puts copies back only while a node runs that knows better.)
//! After a panic at a failpoint it has to end as well, with a line and exit code 1.
//!
//! (A node may end when its disk fails: the harness records no death between a power cut and the
//! SIGKILL that follows it.)

use super::violation::Violation;
use crate::history::{Damage, DamagedNode, Death, History};

/// The beginning of the advice that ends each line about data that can't be used.
const REBUILD_ADVICE: &str = "Only if a majority of the others is up and ready";

pub(super) fn check(history: &History) -> Vec<Violation> {
    let unexcused = history.deaths.iter().filter(|death| {
        let damage = damage_before(history, death);
        !damage.is_some_and(|damaged| excuses(damaged.damage, &death.how))
    });
    let unexcused = unexcused.map(|death| {
        let text = format!("node {} ended by itself: {}", death.node, death.how);
        Violation::general(death.at, text)
    });
    let survived = history.damages.iter().filter_map(|damaged| {
        let what = match damaged.damage {
            Damage::OldCopy => "accepted an old copy of its data",
            Damage::Panic => "went on after one of its tasks had panicked",
            Damage::ChangedBit | Damage::FailedDisk => return None,
        };
        let mut deaths = history.deaths.iter();
        let has_ended = deaths.any(|death| damage_before(history, death) == Some(damaged));
        (!has_ended)
            .then(|| Violation::general(damaged.at, format!("node {} {what}", damaged.node)))
    });
    unexcused.chain(survived).collect()
}

/// Returns the newest damage to the data of a node that ended, if the node has not ended since.
fn damage_before<'a>(history: &'a History, death: &Death) -> Option<&'a DamagedNode> {
    let mut damages = history.damages.iter();
    let last = damages.rfind(|damaged| damaged.node == death.node && damaged.at <= death.at)?;
    let mut others = history.deaths.iter();
    let has_ended =
        others.any(|other| other.node == death.node && last.at <= other.at && other.at < death.at);
    (!has_ended).then_some(last)
}

/// Returns true if a node may end like this after such damage.
fn excuses(damage: Damage, how: &str) -> bool {
    let is_told = match damage {
        Damage::OldCopy => how.contains("is an old copy"),
        // A changed digit can't be told from another version.
        Damage::ChangedBit => how.contains(REBUILD_ADVICE) || how.contains("has format"),
        Damage::FailedDisk => how.contains("Input/output error"),
        Damage::Panic => return how.starts_with("exit status: 1: ticketing: "),
    };
    is_told && !how.contains("panicked")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::builder::HistoryBuilder;

    const OLD_COPY: &str = "exit status: 1: the data directory of node 1 is an old copy";
    const DAMAGED: &str = "exit status: 1: data/log: a bad sum. Only if a majority of the others \
                           is up and ready, rebuild this node";

    fn count(build: HistoryBuilder) -> usize {
        check(&build.history()).len()
    }

    fn damaged(damage: Damage) -> HistoryBuilder {
        HistoryBuilder::default().damaged(5, "a", damage)
    }

    #[test]
    fn a_death_is_found() {
        let died = HistoryBuilder::default().died(5, "a", "exit status: 1");
        assert_eq!(count(died), 1);
        let killed = HistoryBuilder::default().fault("kill", "a", None, (1, 2), 1);
        assert_eq!(count(killed), 0);
    }

    #[test]
    fn a_node_may_refuse_damaged_data_once_and_with_a_line_that_says_so() {
        let bit = || damaged(Damage::ChangedBit);
        assert_eq!(count(bit()), 0);
        assert_eq!(count(bit().died(6, "a", DAMAGED)), 0);
        assert_eq!(count(bit().died(6, "a", DAMAGED).died(7, "a", DAMAGED)), 1);
        assert_eq!(count(bit().died(6, "b", DAMAGED)), 1);
        assert_eq!(count(bit().died(4, "a", DAMAGED)), 1);
        assert_eq!(count(bit().died(6, "a", "signal: 6")), 1);
        let panic = format!("panicked at {DAMAGED}");
        assert_eq!(count(bit().died(6, "a", &panic)), 1);
    }

    #[test]
    fn a_node_that_outlives_a_panic_or_ends_without_a_line_is_found() {
        let panic = || damaged(Damage::Panic);
        assert_eq!(count(panic()), 1);
        assert_eq!(count(panic().died(6, "a", "signal: 6")), 1);
        assert_eq!(
            count(panic().died(6, "a", "exit status: 1: ticketing: its monitor panicked")),
            0
        );
    }

    #[test]
    fn an_old_copy_that_is_accepted_is_found() {
        assert_eq!(count(damaged(Damage::OldCopy)), 1);
        assert_eq!(count(damaged(Damage::OldCopy).died(6, "a", OLD_COPY)), 0);
        let twice = damaged(Damage::OldCopy).damaged(7, "a", Damage::OldCopy);
        assert_eq!(count(twice.died(8, "a", OLD_COPY)), 1);
    }

    #[test]
    fn damage_excuses_the_first_end_after_it() {
        let twice = damaged(Damage::ChangedBit)
            .died(6, "a", DAMAGED)
            .died(7, "a", DAMAGED);
        assert_eq!(check(&twice.history())[0].at, 7 * crate::history::MS);
    }
}
