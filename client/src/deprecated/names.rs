//! Earlier names of things that have one name in all clients now.

use crate::{Acquire, AcquireError, TicketSet};

/// The earlier name of [`TicketSet`].
pub type Tickets = TicketSet;

#[cfg(feature = "blocking")]
pub(crate) mod blocking {
    use crate::blocking::{Acquire, TicketSet};

    /// The earlier name of [`TicketSet`].
    pub type Tickets = TicketSet;

    impl<Held> Acquire<Held> {
        /// See [`crate::Acquire::ask_again`].
        pub fn ask_again(self, notice: fn()) -> Self {
            self.on_retry(super::if_unanswered(notice))
        }
    }
}

impl<Held> Acquire<Held> {
    /// Retries as [`retry`](Self::retry) does, and calls `notice` before each request that follows
    /// one without an answer.
    pub fn ask_again(self, notice: fn()) -> Self {
        self.on_retry(if_unanswered(notice))
    }
}

fn if_unanswered(notice: fn()) -> impl Fn(&AcquireError) {
    move |failure| {
        if failure.error.is_unanswered() {
            notice();
        }
    }
}
