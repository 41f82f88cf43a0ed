//! Histograms that record nothing, patched in for openraft's dependency `base2histogram`.
//!
//! openraft always records statistics about itself, although only its feature `runtime-stats` can
//! read them, and that is off. The first real histogram builds lookup tables for all 16 precisions,
//! which take 25 MiB. This crate has only the names that openraft needs to compile.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that stays empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates the histogram.
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards a value.
    pub fn record(&mut self, _value: u64) {}

    /// Discards a repeated value.
    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns the percentiles of no samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The percentiles of a histogram.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it all")]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}

/// A chart that stays empty.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates the chart.
    pub fn new() -> Self {
        Self
    }

    /// Discards a histogram.
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
