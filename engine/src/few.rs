//! A list that almost always has one element: the grants of a key.
//!
//! A single element needs no allocation, and the list is no larger than that element. Size matters,
//! because a full table has 65,536 of these lists on every node, and as many again in the leader's
//! mirror. `smallvec` would add 16 bytes to each.

use std::ops::{Deref, DerefMut};

/// A list that stores a single element inline.
#[derive(Clone, Debug)]
pub(crate) enum Few<T> {
    One(T),
    /// No element, or more than one.
    Other(Vec<T>),
}

impl<T> Default for Few<T> {
    fn default() -> Self {
        Self::Other(Vec::new())
    }
}

impl<T> Few<T> {
    pub(crate) fn push(&mut self, last: T) {
        *self = match std::mem::take(self) {
            Self::One(first) => Self::Other(vec![first, last]),
            Self::Other(all) if all.is_empty() => Self::One(last),
            Self::Other(mut all) => {
                all.push(last);
                Self::Other(all)
            }
        };
    }

    /// Removes and returns the first element for which `is_named` returns true.
    pub(crate) fn remove(&mut self, is_named: impl Fn(&T) -> bool) -> Option<T> {
        let index = self.iter().position(is_named)?;
        let mut all = match std::mem::take(self) {
            Self::One(only) => return Some(only),
            Self::Other(all) => all,
        };
        let removed = all.remove(index);
        // Free the memory of a list that was once much longer.
        if all.len() < all.capacity() / 4 {
            all.shrink_to_fit();
        }
        // If exactly one element is left, store it inline again.
        *self = match <[T; 1]>::try_from(all) {
            Ok([only]) => Self::One(only),
            Err(all) => Self::Other(all),
        };
        Some(removed)
    }
}

impl<T> Deref for Few<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Self::One(only) => std::slice::from_ref(only),
            Self::Other(all) => all,
        }
    }
}

impl<T> DerefMut for Few<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::One(only) => std::slice::from_mut(only),
            Self::Other(all) => all,
        }
    }
}
