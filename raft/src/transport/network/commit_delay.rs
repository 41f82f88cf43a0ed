//! Drops append requests that carry only the commit index, if another request follows soon.
//!
//! openraft sends two requests for each batch: one with its entry, and one to announce that it is
//! committed. The announcement costs a follower half as much as the entry, and no client waits for
//! it. So the announcement is held back for [`COMMIT_DELAY`], and dropped if another request comes
//! in that time.
//!
//! # Why it is safe
//!
//! To Raft, a dropped request is just a lost message. The dropped request had no entries, and the
//! next one carries the latest commit index too, so the follower misses nothing. No reply has to be
//! faked, because openraft matches replies by log id, not by counting them.
//!
//! A follower may apply an entry up to 2 ms later than it otherwise would. If it then becomes the
//! leader, its cluster time is behind by that much, which only lengthens leases.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::stream::Fuse;
use futures_util::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use support::timer::LazyTimer;
use tokio::time::Instant;

use crate::type_config::TypeConfig;

/// The longest time for which a commit index is held back.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

type Request = AppendEntriesRequest<TypeConfig>;

/// Wraps the stream of requests for one follower, and holds back those without entries; see the
/// [module](self).
pub(super) struct CommitDelay<S> {
    requests: Fuse<S>,
    /// The request that is held back, and when it is sent.
    held: Option<(Request, Instant)>,
    timer: LazyTimer,
}

impl<S: Stream> CommitDelay<S> {
    pub(super) fn new(requests: S) -> Self {
        Self {
            requests: requests.fuse(),
            held: None,
            timer: LazyTimer::new(),
        }
    }
}

impl<S: Stream<Item = Request> + Unpin> Stream for CommitDelay<S> {
    type Item = Request;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Request>> {
        while let Poll::Ready(next) = self.requests.poll_next_unpin(cx) {
            let (held, due) = self.held.take().unzip();
            match next {
                Some(request) if request.entries.is_empty() => {
                    // Keep the first deadline, so that a series of such requests cannot postpone
                    // it.
                    let due = due.unwrap_or_else(|| Instant::now() + COMMIT_DELAY);
                    self.held = Some((request, due));
                }
                // A request with entries goes out at once, and the held one is dropped.
                Some(request) => return Poll::Ready(Some(request)),
                // The input has ended, so send the held request now. A heartbeat is a stream of one
                // request, so it is never delayed.
                None => return Poll::Ready(held),
            }
        }
        let Some((_, due)) = self.held else {
            return Poll::Pending;
        };
        ready!(self.timer.poll(due, cx));
        Poll::Ready(self.held.take().map(|(request, _)| request))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::type_config::{LogId, Vote};

    fn request(commit: u64, entries: u64) -> Request {
        let id = |index| LogId::new_term_index(1, index);
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(9)),
            entries: (10..10 + entries)
                .map(|index| RaftEntry::new_blank(id(index)))
                .collect(),
            leader_commit: Some(id(commit)),
        }
    }

    /// Returns the commit index of the next request, and how long it was held back.
    async fn next(requests: &mut (impl Stream<Item = Request> + Unpin)) -> Option<(u64, Duration)> {
        let began = Instant::now();
        Some((requests.next().await?.leader_commit?.index, began.elapsed()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_index_goes_with_the_next_entries_or_alone_after_the_delay() {
        let requests = [request(1, 0), request(2, 1), request(3, 0), request(4, 0)];
        let mut sent = CommitDelay::new(stream::iter(requests).chain(stream::pending()));
        assert_eq!(next(&mut sent).await, Some((2, Duration::ZERO)));
        assert_eq!(next(&mut sent).await, Some((4, COMMIT_DELAY)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_is_sent_at_once() {
        let mut sent = CommitDelay::new(stream::iter([request(1, 0)]));
        assert_eq!(next(&mut sent).await, Some((1, Duration::ZERO)));
        assert_eq!(next(&mut sent).await, None);
    }
}
