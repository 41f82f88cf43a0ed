//! The locks of the blocks and jobs whose work is running on this thread at the moment.
//!
//! Handles: work that waits for its own key without a limit. Its lock is renewed meanwhile, so it
//! would hang and keep the key for ever. The task does not tell such a call from one that is
//! joined with the block, and rightly waits for its end. So the locks are listed only while the
//! work itself is called or polled. A task that the work spawns is not inside.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use wire::{Key, Limit};

use crate::api::ticket::Ticket;
use crate::connection::dispatcher::Dispatcher;
use crate::lease::held::HeldLease;

thread_local! {
    /// From the outermost block to the innermost.
    static ENCLOSING: RefCell<Vec<Arc<HeldLease>>> = const { RefCell::new(Vec::new()) };
}

/// Cuts the list back to this length when it is dropped, also in a panic.
struct Leave(usize);

impl Drop for Leave {
    fn drop(&mut self) {
        ENCLOSING.with_borrow_mut(|enclosing| enclosing.truncate(self.0));
    }
}

/// Calls `work` inside the scope of `tickets`.
pub(crate) fn call<T>(tickets: &[Ticket], work: impl FnOnce() -> T) -> T {
    let _leave = ENCLOSING.with_borrow_mut(|enclosing| {
        let leave = Leave(enclosing.len());
        enclosing.extend(tickets.iter().map(|ticket| Arc::clone(&ticket.held)));
        leave
    });
    work()
}

/// Polls `work` inside the scope of `tickets`.
pub(super) fn poll<F: Future>(
    tickets: &[Ticket],
    mut work: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| call(tickets, || work.as_mut().poll(context)))
}

/// Returns whether the enclosing locks alone keep this client from acquiring `key` with `limit`.
pub(super) fn blocks(dispatcher: &Dispatcher, key: &Key, limit: Limit) -> bool {
    let enclosing = ENCLOSING.with_borrow(Vec::clone);
    let limits = enclosing
        .iter()
        .filter_map(|held| held.limit_on(dispatcher, key));
    let (count, limit) = limits.fold((0, limit.get()), |(count, least), own| {
        (count + 1, own.min(least))
    });
    count >= usize::from(limit)
}
