//! Log events: those of the crate `tracing` if the feature of that name is on, else none.

#[cfg(feature = "tracing")]
pub(crate) use tracing::{debug, info, warn};

#[cfg(not(feature = "tracing"))]
pub(crate) use disabled::{debug, info, warn};

#[cfg(not(feature = "tracing"))]
mod disabled {
    macro_rules! no_event {
        ($($event:tt)*) => {
            ()
        };
    }
    pub(crate) use {no_event as debug, no_event as info, no_event as warn};
}
