//! The whole run as a picture: which faults were on, which node led, how many calls were answered,
//! and how long that took.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::timeline::{LINE_HEIGHT, Scale, WIDTH, escape};
use crate::history::{Call, History, MS, Outcome, Refusal, S};

/// The number of parts of the run for which answers are counted.
const PARTS: u64 = 200;

/// The height of each curve, in pixels.
const CURVE_HEIGHT: f64 = 80.0;

/// Draws the picture, as SVG.
pub(super) fn draw(history: &History) -> String {
    let mut picture = Picture {
        scale: Scale {
            from: 0,
            to: history.end,
        },
        y: 0.0,
        body: String::new(),
    };
    let mut kinds: BTreeMap<&str, Vec<(u64, u64)>> = BTreeMap::new();
    for fault in &history.faults {
        let periods = kinds.entry(&fault.begin.kind).or_default();
        periods.push((fault.began, fault.ended));
    }
    for (kind, periods) in kinds {
        picture.bars(kind, &periods, "#f4a582");
    }
    for (node, periods) in leaders(history) {
        picture.bars(&format!("{node} leads"), &periods, "#762a83");
    }
    let answers = Answers::of(history);
    picture.curve("answers per second", &answers.per_second, "#4393c3");
    picture.curve("ms until an answer, median", &answers.median_ms, "#4d9221");
    picture.curve("ms until an answer, 99 %", &answers.most_ms, "#c51b7d");
    picture.finish()
}

/// Returns when each node led.
fn leaders(history: &History) -> BTreeMap<&str, Vec<(u64, u64)>> {
    let mut periods: BTreeMap<&str, Vec<(u64, u64)>> = BTreeMap::new();
    for (index, (from, leader)) in history.leaders.iter().enumerate() {
        let next = history.leaders.get(index + 1);
        let to = next.map_or(history.end, |(at, _)| *at);
        if let Some(leader) = leader {
            periods.entry(leader).or_default().push((*from, to));
        }
    }
    periods
}

/// The answers of leaders in each part of the run.
struct Answers {
    per_second: Vec<f64>,
    /// How long those calls took that a leader answers at once: tries and releases.
    median_ms: Vec<f64>,
    most_ms: Vec<f64>,
}

impl Answers {
    fn of(history: &History) -> Self {
        let part = (history.end / PARTS).max(1);
        let mut counts = vec![0_u32; PARTS as usize + 1];
        let mut times = vec![Vec::new(); PARTS as usize + 1];
        for operation in &history.operations {
            let is_answered = matches!(
                operation.outcome,
                Outcome::Ok(_) | Outcome::Fail(Refusal::TimedOut | Refusal::Busy)
            );
            if !is_answered {
                continue;
            }
            let index = (operation.ended / part).min(PARTS) as usize;
            counts[index] += 1;
            if !matches!(
                operation.call,
                Call::Acquire { wait_s: 1.., .. }
                    | Call::Renew {
                        automatic: true,
                        ..
                    }
            ) {
                times[index].push(operation.ended - operation.called);
            }
        }
        let seconds = part as f64 / S as f64;
        let share = |times: &mut Vec<u64>, percent: usize| {
            times.sort_unstable();
            let time = times.get(times.len() * percent / 100);
            time.map_or(0.0, |time| *time as f64 / MS as f64)
        };
        Self {
            per_second: counts
                .iter()
                .map(|count| f64::from(*count) / seconds)
                .collect(),
            median_ms: times.iter_mut().map(|times| share(times, 50)).collect(),
            most_ms: times.iter_mut().map(|times| share(times, 99)).collect(),
        }
    }
}

struct Picture {
    scale: Scale,
    /// Where the next part begins.
    y: f64,
    body: String,
}

impl Picture {
    /// Adds a line with a bar for each period.
    fn bars(&mut self, label: &str, periods: &[(u64, u64)], color: &str) {
        // Writing to a string does not fail.
        let _ = write!(
            self.body,
            "<text x='4' y='{}'>{}</text>",
            self.y + 11.0,
            escape(label)
        );
        let places: BTreeSet<(u64, u64)> = periods.iter().copied().collect();
        for (from, to) in places {
            let (left, right) = (self.scale.x(from), self.scale.x(to));
            let width = (right - left).max(2.0);
            let _ = write!(
                self.body,
                "<rect x='{left:.1}' y='{}' width='{width:.1}' height='12' fill='{color}'>\
                 <title>{:.1} s to {:.1} s</title></rect>",
                self.y,
                from as f64 / S as f64,
                to.min(self.scale.to) as f64 / S as f64,
            );
        }
        self.body.push('\n');
        self.y += LINE_HEIGHT;
    }

    /// Adds a curve with one value for each part of the run.
    fn curve(&mut self, label: &str, values: &[f64], color: &str) {
        let greatest = values.iter().copied().fold(1.0, f64::max);
        let bottom = self.y + CURVE_HEIGHT;
        let part = self.scale.to / PARTS;
        let points = values.iter().zip(0_u64..).map(|(value, index)| {
            let y = bottom - value / greatest * (CURVE_HEIGHT - 10.0);
            format!("{:.1},{y:.1}", self.scale.x(index * part))
        });
        let points: Vec<String> = points.collect();
        let _ = writeln!(
            self.body,
            "<text x='4' y='{bottom}'>{label}, up to {greatest:.0}</text>\
             <polyline points='{}' fill='none' stroke='{color}'/>",
            points.join(" "),
        );
        self.y = bottom + 6.0;
    }

    fn finish(self) -> String {
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{}' \
             font-family='monospace' font-size='10'>\n{}</svg>\n",
            self.y + LINE_HEIGHT,
            self.body,
        )
    }
}
