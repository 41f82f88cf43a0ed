//! The one setting of [`legacy`](crate::legacy) that users can reach.

use crate::ClientBuilder;

impl ClientBuilder {
    /// Turns probing on or off; it is on unless set. It matters only at protocol level 1.
    ///
    /// With it, the client sends a release of token 0 each second while an acquire waits. It
    /// changes nothing, but a lease can be counted from the newest one that was answered before the
    /// grant. Without it, a lease counts from the sending of the acquire, so a long wait can use it
    /// up. Probing is safe only with servers that answer in the order in which they decide, as
    /// those of this project do.
    pub fn probing(mut self, probing: bool) -> Self {
        self.legacy.probing = probing;
        self
    }
}
