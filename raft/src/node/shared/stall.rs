//! Measures how long a node has had pending work without finishing any.
//!
//! A request passes through a few stages. Whatever blocks one of them (a hung disk, a blocked
//! thread, a defect), the symptom is the same: work waits, and the count of finished work stands
//! still. So only that is measured, and not its causes.
//!
//! Time is counted in samples. A process that was paused takes no samples, so the pause is no
//! stall.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use support::metrics::Counter;
use tokio::sync::Notify;

/// A place where work can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Proposals wait to be applied.
    Commit,
    /// Records wait to be durable in this node's log. The followers can commit without it for a
    /// while, so this shows before clients notice.
    Log,
    /// The thread of the clients has been asked for a sign of life.
    Clients,
    /// Acquires are refused until the disk has room.
    Admission,
}

/// A stage at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) stage: Stage,
    pub(crate) has_work: bool,
    /// Any count that grows when the stage finishes work.
    pub(crate) finished: u64,
}

/// The number of stages.
const STAGES: usize = 4;

/// A stage that has finished nothing for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    pub(crate) stage: Stage,
    pub(crate) duration: Duration,
    /// The count of finished work at which the stage stands.
    finished: u64,
}

impl Stall {
    /// The election timeouts after which a node with a stall can't serve. A commit waits for two
    /// syncs, so this allows for syncs that take longer than one timeout.
    const TIMEOUTS_MAX: u32 = 3;

    /// Returns true if the node can't serve.
    pub(crate) fn is_outage(self, election_timeout: Duration) -> bool {
        self.duration >= election_timeout * Self::TIMEOUTS_MAX
    }

    /// Returns true if `later` shows that the stalled stage has made progress.
    pub(crate) fn is_ended_by(self, later: Sample) -> bool {
        later.stage == self.stage && (!later.has_work || later.finished != self.finished)
    }

    /// Returns the symptom, for people.
    pub(crate) fn describe(self) -> String {
        let symptom = match self.stage {
            Stage::Commit => "no proposal has been committed",
            Stage::Log => "the disk has not finished a write to the log",
            Stage::Clients => "the thread that serves clients has not run",
            Stage::Admission => "the disk has had no room for acquires",
        };
        format!("{symptom} for {:.1} s", self.duration.as_secs_f64())
    }
}

/// The state of each stage since its last progress.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    /// The count of finished work, and for how long work has waited at that count.
    waiting: [Option<(u64, Duration)>; STAGES],
}

impl StallDetector {
    /// Takes samples, `period` after the previous ones. Returns the longest stall; of equal ones,
    /// that of the last sample.
    pub(crate) fn observe(&mut self, samples: [Sample; STAGES], period: Duration) -> Option<Stall> {
        let stalls = samples.into_iter().filter_map(|sample| {
            let waiting = &mut self.waiting[sample.stage as usize];
            let duration = match *waiting {
                Some((finished, waited)) if finished == sample.finished => waited + period,
                _ => Duration::ZERO,
            };
            *waiting = sample.has_work.then_some((sample.finished, duration));
            (sample.has_work && !duration.is_zero()).then_some(Stall {
                stage: sample.stage,
                duration,
                finished: sample.finished,
            })
        });
        stalls.max_by_key(|stall| stall.duration)
    }
}

/// Signs of life from the task that serves clients. It sleeps while it is idle, so it is woken for
/// each sample.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    wake: Notify,
    beats: Counter,
    is_attached: AtomicBool,
}

impl Pulse {
    /// Announces the task. From now on it must beat whenever it is woken.
    pub(crate) fn attach(&self) {
        self.is_attached.store(true, Ordering::Relaxed);
    }

    /// Waits until a sign of life is wanted.
    pub(crate) async fn wanted(&self) {
        self.wake.notified().await;
    }

    /// Gives a sign of life.
    pub(crate) fn beat(&self) {
        self.beats.add_one();
    }

    /// Takes a sample, and asks for the next sign of life.
    pub(crate) fn sample(&self) -> Sample {
        let finished = self.beats.get();
        self.wake.notify_one();
        Sample {
            stage: Stage::Clients,
            has_work: self.is_attached.load(Ordering::Relaxed),
            finished,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(1);

    /// Returns the seconds of stall after each of these samples of the log. Clients are served
    /// meanwhile, and the other stages are idle.
    fn stalls(log: &[(bool, u64)]) -> Vec<u64> {
        let mut detector = StallDetector::default();
        let observe = |(beats, &(has_work, finished)): (u64, &(bool, u64))| {
            let samples = [
                (Stage::Commit, false, 0),
                (Stage::Log, has_work, finished),
                (Stage::Clients, true, beats),
                (Stage::Admission, false, 0),
            ];
            let samples = samples.map(|(stage, has_work, finished)| Sample {
                stage,
                has_work,
                finished,
            });
            detector.observe(samples, PERIOD).map_or(0, |stall| {
                assert_eq!(stall.stage, Stage::Log);
                stall.duration.as_secs()
            })
        };
        (0..).zip(log).map(observe).collect()
    }

    #[test]
    fn idle_time_is_no_stall() {
        let log = [(false, 5), (false, 5), (true, 5), (true, 5), (false, 5)];
        assert_eq!(stalls(&log), [0, 0, 0, 1, 0]);
    }

    #[test]
    fn a_stall_lasts_until_its_own_stage_finishes_something() {
        let log = [(true, 5), (true, 5), (true, 5), (true, 6), (true, 6)];
        assert_eq!(stalls(&log), [0, 1, 2, 0, 1]);
    }

    #[test]
    fn between_samples_only_progress_of_its_own_stage_ends_a_stall() {
        let stall = Stall {
            stage: Stage::Log,
            duration: PERIOD,
            finished: 5,
        };
        let later = |stage, has_work, finished| Sample {
            stage,
            has_work,
            finished,
        };
        assert!(stall.is_ended_by(later(Stage::Log, true, 6)));
        assert!(stall.is_ended_by(later(Stage::Log, false, 5)));
        assert!(!stall.is_ended_by(later(Stage::Log, true, 5)));
        assert!(!stall.is_ended_by(later(Stage::Commit, false, 6)));
    }
}
