//! The node's counters and histograms at each second of the last two minutes.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use engine::coordinator::CoordinatorMetrics;

use crate::admin::report::{NodeReport, NodeView};
use crate::driver::ReplyMetrics;

/// The time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Most samples that are kept.
const SAMPLES_MAX: usize = 121;

/// The number of samples that rates and latencies look back.
const WINDOW_SAMPLES: usize = 10;

/// The metrics at one moment.
#[derive(Clone)]
pub(super) struct Sample {
    at: Instant,
    pub(super) replies: ReplyMetrics,
    pub(super) coordinator: CoordinatorMetrics,
    /// `None` in single mode.
    pub(super) raft: Option<raft::node::Metrics>,
}

impl Sample {
    /// Returns `None` if the coordinator's task did not answer.
    pub(super) fn of(report: &NodeReport) -> Option<Self> {
        let driver = report.driver.as_ref()?;
        Some(Self {
            at: Instant::now(),
            replies: driver.replies.clone(),
            coordinator: driver.coordinator.clone(),
            raft: report.raft.as_ref().map(|raft| raft.metrics.clone()),
        })
    }

    /// Returns the growth of a counter since `earlier`, per second.
    pub(super) fn rate(&self, earlier: &Self, counter: fn(&Self) -> u64) -> f64 {
        let time = self.at.duration_since(earlier.at).max(SAMPLE_INTERVAL);
        counter(self).saturating_sub(counter(earlier)) as f64 / time.as_secs_f64()
    }
}

/// The time that rates and latencies are about.
pub(super) struct Window {
    pub(super) start: Sample,
    pub(super) end: Sample,
}

impl Window {
    /// Returns the number of acquires that were answered in it.
    pub(super) fn acquires(&self) -> usize {
        let answered = |replies: &ReplyMetrics| replies.granted + replies.timed_out + replies.busy;
        answered(&self.end.replies).saturating_sub(answered(&self.start.replies)) as usize
    }
}

/// The samples, oldest first.
#[derive(Default)]
pub(in crate::admin) struct Samples(Mutex<VecDeque<Sample>>);

impl Samples {
    /// Takes samples until the future is dropped.
    pub(in crate::admin) async fn collect(&self, view: &NodeView) -> Infallible {
        loop {
            if let Some(sample) = Sample::of(&view.report().await) {
                let mut samples = self.lock();
                if samples.len() == SAMPLES_MAX {
                    samples.pop_front();
                }
                samples.push_back(sample);
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns the window that ends with `end`.
    pub(super) fn window(&self, end: Sample) -> Window {
        let samples = self.lock();
        let start = samples.get(samples.len().saturating_sub(WINDOW_SAMPLES));
        Window {
            start: start.unwrap_or(&end).clone(),
            end,
        }
    }

    pub(super) fn grants_per_second(&self) -> Vec<u64> {
        let samples = self.lock();
        let pairs = samples.iter().zip(samples.iter().skip(1));
        let rates = pairs.map(|(start, end)| end.rate(start, |sample| sample.replies.granted));
        rates.map(|rate| rate.round() as u64).collect()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Sample>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
