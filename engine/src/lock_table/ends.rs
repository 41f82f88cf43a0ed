//! An index of grants by deadline, which finds the next lease to expire. An *end* is a grant's
//! deadline together with its token.
//!
//! The index uses ordered maps, which can remove any entry when its grant is released or renewed.
//! So the first deadline is always a real one, and nothing needs a periodic sweep. A min-heap would
//! keep stale entries. It would also be slower, because each new short lease would have to rise
//! past the deadlines of all idle locks.
//!
//! Sticky grants are numerous and stay for days, while ordinary ones come and go. Each kind has its
//! own tree, so that sticky grants do not slow down ordinary ones.

use std::collections::BTreeMap;
use std::ops::Bound;

use wire::{Key, Token};

use super::command::{Grant, Stamp};

/// The key of each grant, by deadline and token.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ends {
    /// The ordinary grants at index 0, and those with a tenure at index 1.
    trees: [BTreeMap<(Stamp, Token), Key>; 2],
}

impl Ends {
    pub(crate) fn len(&self) -> usize {
        self.trees.iter().map(BTreeMap::len).sum()
    }

    /// Adds a grant.
    pub(crate) fn insert(&mut self, grant: Grant, key: Key, has_tenure: bool) {
        self.trees[usize::from(has_tenure)].insert((grant.deadline, grant.token), key);
    }

    /// Removes a grant from whichever tree has it, and returns its key.
    pub(crate) fn remove(&mut self, grant: Grant) -> Option<Key> {
        let end = (grant.deadline, grant.token);
        self.trees.iter_mut().find_map(|tree| tree.remove(&end))
    }

    /// Returns the grant with the first deadline, and among those the smallest token.
    pub(crate) fn first(&self) -> Option<(Grant, &Key)> {
        let firsts = self.trees.iter().filter_map(BTreeMap::first_key_value);
        let (&(deadline, token), key) = firsts.min_by_key(|(end, _)| *end)?;
        Some((Grant { token, deadline }, key))
    }

    /// Returns the tokens and keys of the grants that have a tenure.
    pub(crate) fn tenured(&self) -> impl Iterator<Item = (Token, &Key)> {
        self.trees[1].iter().map(|((_, token), key)| (*token, key))
    }

    /// Returns the first deadline that is later than `stamp`.
    pub(crate) fn first_after(&self, stamp: Stamp) -> Option<Stamp> {
        // Entries sort by deadline and then by token. So starting after the highest possible token
        // skips every grant whose deadline is `stamp` itself.
        let last = (stamp, Token::new(u64::MAX));
        let later = (Bound::Excluded(last), Bound::Unbounded);
        let trees = self.trees.iter();
        let firsts = trees.filter_map(|tree| tree.range(later).next());
        firsts.map(|((deadline, _), _)| *deadline).min()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn both_trees_together_act_like_one() {
        let key: Key = "a".parse().unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        let (mut ends, mut expected) = (Ends::default(), BTreeSet::new());
        for _ in 0..2_000 {
            let (deadline, token) = (Stamp(random.u64(..4)), Token::new(random.u64(1..3)));
            let grant = Grant { token, deadline };
            let was_there = expected.remove(&(deadline, token));
            assert_eq!(ends.remove(grant).is_some(), was_there);
            if random.bool() {
                ends.insert(grant, key.clone(), random.bool());
                expected.insert((deadline, token));
            }
            let first = ends.first().map(|(grant, _)| (grant.deadline, grant.token));
            assert_eq!(first.as_ref(), expected.first());
            assert_eq!(ends.len(), expected.len());
            let mut deadlines = expected.iter().map(|(deadline, _)| *deadline);
            let later = deadlines.find(|end| *end > deadline);
            assert_eq!(ends.first_after(deadline), later);
        }
    }
}
