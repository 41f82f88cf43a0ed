//! The counters of the HTTP API.

use support::metrics::Counter;

use super::problem::Code;

/// Counts of the HTTP requests on this node, by outcome.
#[derive(Debug, Default)]
pub struct HttpMetrics {
    /// Requests that were passed to another node, each try counted.
    pub relayed: Counter,
    succeeded: Counter,
    failed: [Counter; Code::ALL.len()],
}

impl HttpMetrics {
    /// Counts a response; `None` is a success.
    pub(super) fn count(&self, code: Option<Code>) {
        let counter = code.map_or(&self.succeeded, |code| &self.failed[code as usize]);
        counter.add_one();
    }

    /// Returns the number of responses for `ok` and for each error code.
    pub fn responses(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let failed = Code::ALL.iter();
        let failed = failed.map(|code| (code.as_str(), self.failed[*code as usize].get()));
        [("ok", self.succeeded.get())].into_iter().chain(failed)
    }
}
