//! The fields that format version 5 adds to the steps of a run. Their rules are in `ordering`.
//!
//! A run's *tick* is the time for which it was scheduled. A finish carries a *label*, a short text
//! that the runner builds from its own name and the result, such as `web:1 exit 3`.

use serde::{Deserialize, Serialize};
use wire::RunOutcome;

use super::run_details::WallTime;

/// The interval of time that a scheduled run stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tick {
    /// The run's own tick: a time in its schedule, or the start of its period.
    pub at: WallTime,
    /// The tick of the following run.
    pub next: WallTime,
}

/// The attributes of a step that format version 4 has no room for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunExtras {
    /// For a begin: the run's tick, if the caller has sent it.
    pub tick: Option<Tick>,
    /// For a begin: true if it is only a *peek*. The caller will not do the work, and only asks
    /// whether the run has a record.
    pub is_peek: bool,
    /// For a finish: why the run has failed, if the label does not show it.
    pub reason: Option<String>,
}

impl RunExtras {
    /// The extras of a step in an older format.
    pub const NONE: &Self = &Self {
        tick: None,
        is_peek: false,
        reason: None,
    };

    /// Returns the reason for a failed run whose finish has this label. That is the reason that the
    /// runner sent, or else the exit code or signal at the end of the label, or else `failed`.
    pub fn reason<'a>(&'a self, label: &'a str) -> &'a str {
        let reason = self.reason.as_deref().or_else(|| exit_status(label));
        reason.unwrap_or(RunOutcome::Failed.as_str())
    }
}

/// Returns the end of `label` if that is `exit N` or `signal N`, with a number up to 255.
fn exit_status(label: &str) -> Option<&str> {
    let (head, number) = label.rsplit_once(' ')?;
    let word = head.rsplit(' ').next()?;
    // `parse` accepts any number of leading zeros, so allow only three characters. That keeps the
    // reason short, although `003` still passes.
    let is_status = matches!(word, "exit" | "signal") && number.len() <= 3;
    (is_status && number.parse::<u8>().is_ok()).then(|| &label[head.len() - word.len()..])
}

/// Parses the tick from the id of a scheduled run, such as `2027-03-28T23:30Z`. This serves callers
/// that send no tick.
pub(super) fn tick_in_id(id: &str) -> Option<WallTime> {
    // Each `0` stands for a digit. Every other byte must match exactly.
    const SHAPE: &[u8] = b"0000-00-00T00:00Z";
    let fits = |(byte, shape): (u8, &u8)| byte == *shape || *shape == b'0' && byte.is_ascii_digit();
    if id.len() != SHAPE.len() || !id.bytes().zip(SHAPE).all(fits) {
        return None;
    }
    let fields = [0..4, 5..7, 8..10, 11..13, 14..16].map(|field| id[field].parse::<u64>().ok());
    let [
        Some(year @ 1970..),
        Some(month @ 1..=12),
        Some(day @ 1..=31),
        Some(hour @ 0..24),
        Some(minute @ 0..60),
    ] = fields
    else {
        return None;
    };
    const DAYS_BEFORE_MONTH: [u64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    let leap_days_until = |year: u64| year / 4 - year / 100 + year / 400;
    // In January and February, this year's leap day has not passed yet.
    let leap_days = leap_days_until(year - u64::from(month <= 2)) - leap_days_until(1969);
    let days = (year - 1970) * 365 + leap_days + DAYS_BEFORE_MONTH[month as usize - 1] + day - 1;
    Some(WallTime(((days * 24 + hour) * 60 + minute) * 60))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_id_of_a_schedule_has_a_tick() {
        // The numbers are those of `date +%s --date ID`.
        for (id, seconds) in [
            ("1970-01-01T00:00Z", Some(0)),
            ("2000-02-29T12:34Z", Some(951_827_640)),
            ("2028-03-01T00:00Z", Some(1_835_481_600)),
            ("2100-03-01T00:00Z", Some(4_107_542_400)),
            ("9999-12-31T23:59Z", Some(253_402_300_740)),
            ("1969-12-31T23:59Z", None),
            ("2027-13-01T00:00Z", None),
            ("2027-01-01T24:00Z", None),
            ("2027-01-01T00:0éZ", None),
            ("2027-01-01", None),
            ("20815", None),
        ] {
            assert_eq!(tick_in_id(id), seconds.map(WallTime), "{id}");
        }
    }

    #[test]
    fn the_reason_is_the_status_at_the_end_of_the_label() {
        for (label, reason) in [
            ("web:1 exit 3", "exit 3"),
            ("signal 9", "signal 9"),
            ("web:1 failed", "failed"),
            ("web:1 exit 0000000000000000000000000000000000003", "failed"),
            ("no-exit 3", "failed"),
            ("", "failed"),
        ] {
            assert_eq!(RunExtras::NONE.reason(label), reason, "{label}");
        }
    }
}
