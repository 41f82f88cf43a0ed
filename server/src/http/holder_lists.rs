//! Renders the holders of a key as JSON, once for all requests that get the same list.
//!
//! Handles: *one change under a thousand long polls.* A list can have 1,024 holders with labels.
//! Rendering it for each request would occupy the thread that also serves renewals, and a copy for
//! each connection would multiply two limits. So responses share the bodies that were rendered
//! last. Callers that do not read keep bodies alive, which is why all of them count against a
//! budget until their last byte is written.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use hyper::body::Bytes;
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wire::{Holders, Key, Version};

use super::problem::{Code, Problem};

/// A list of up to this size on the wire is neither shared nor counted: its body is smaller than
/// the buffers of its connection.
const SHORT_LIST_BYTES_MAX: usize = 512;

/// The number of bodies that are kept for later requests.
const RECENT_MAX: usize = 16;

/// The maximum size of all bodies of long lists. One has 180 kB, or 840 kB if every character of
/// every label needs an escape.
const BODY_BYTES_MAX: usize = 16 << 20;

/// The version of a list and its number of slots, which a format switch adds under one version.
type Edition = (Version, usize);

/// The bodies of the long lists on this node.
pub(super) struct HolderLists {
    /// Newest first.
    recent: Mutex<VecDeque<(Key, Edition, Bytes)>>,
    budget: Arc<Semaphore>,
}

/// A body, and its part of the budget.
struct CountedBody {
    bytes: Box<[u8]>,
    _part: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl HolderLists {
    pub(super) fn new() -> Self {
        Self {
            recent: Mutex::default(),
            budget: Arc::new(Semaphore::new(BODY_BYTES_MAX)),
        }
    }

    /// Returns the body of the response that lists `holders`.
    pub(super) fn body(&self, key: Key, holders: &Holders) -> Result<Bytes, Problem> {
        if holders.frames().len() <= SHORT_LIST_BYTES_MAX {
            return Ok(render(holders).into());
        }
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let edition = (holders.version(), holders.slots().len());
        if let Some((.., body)) = recent.iter().find(|(k, e, _)| *e == edition && *k == key) {
            return Ok(body.clone());
        }
        let bytes = render(holders).into_boxed_slice();
        let size = u32::try_from(bytes.len()).expect("a list is below a megabyte");
        recent.truncate(RECENT_MAX - 1);
        let _part = loop {
            if let Ok(part) = Arc::clone(&self.budget).try_acquire_many_owned(size) {
                break part;
            }
            let full = || Code::Limit.because("this node has too many unread lists of holders");
            recent.pop_back().ok_or_else(full)?;
        };
        let body = Bytes::from_owner(CountedBody { bytes, _part });
        recent.push_front((key, edition, body.clone()));
        Ok(body)
    }
}

fn render(holders: &Holders) -> Vec<u8> {
    #[derive(Serialize)]
    struct Holder<'a> {
        label: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        slot: Option<u16>,
        token: String,
    }
    #[derive(Serialize)]
    struct List<'a> {
        holders: Vec<Holder<'a>>,
        version: String,
    }
    let mut slots = holders.slots().iter().copied();
    let listed = holders.iter().map(|(token, label)| Holder {
        label,
        slot: slots.next(),
        token: token.get().to_string(),
    });
    let list = List {
        holders: listed.collect(),
        version: holders.version().0.to_string(),
    };
    let mut line = serde_json::to_vec(&list).expect("strings always encode");
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use wire::Token;

    use super::*;

    fn body(lists: &HolderLists, key: &str, version: u64) -> Result<Bytes, Problem> {
        let label = "x".repeat(128);
        let holders = (1..=1024).map(|token| (Token::new(token), label.as_str()));
        lists.body(
            key.parse().unwrap(),
            &Holders::new(Version(version), holders),
        )
    }

    #[test]
    fn requests_for_the_same_list_share_one_body() {
        let lists = HolderLists::new();
        let bodies = [("a", 1), ("a", 2), ("b", 1), ("a", 1)];
        let [first, changed, other, again] = bodies.map(|(k, v)| body(&lists, k, v).unwrap());
        assert_eq!(first.as_ptr(), again.as_ptr());
        assert_ne!(first.as_ptr(), other.as_ptr());
        assert_ne!(first, changed);
    }

    #[test]
    #[ignore = "heavy: fills a table"]
    fn unread_bodies_are_bounded_and_written_ones_are_not_counted() {
        let lists = HolderLists::new();
        let unread = (1..1000).map_while(|version| body(&lists, "a", version).ok());
        let unread: Vec<_> = unread.collect();
        let bytes: usize = unread.iter().map(Bytes::len).sum();
        assert!(
            (BODY_BYTES_MAX / 2..=BODY_BYTES_MAX).contains(&bytes),
            "{bytes}"
        );
        drop(unread);
        assert!((1..200).all(|version| body(&lists, "a", version).is_ok()));
    }
}
