//! The one syntax for durations: a number with units (`250ms`, `90s`, `1h 30m`, `7d`), or a bare
//! number. That counts seconds, unless the name of the flag or setting has another unit.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::text;

/// The unit of a bare number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// For names that end in `ms`.
    Milliseconds,
    /// The usual unit.
    Seconds,
    /// For names that end in `minutes`.
    Minutes,
}

impl Unit {
    /// Returns the unit that a placeholder in `--help` stands for, if it is one of time.
    pub fn of_placeholder(placeholder: &str) -> Option<Self> {
        match placeholder {
            "MS" => Some(Self::Milliseconds),
            "SECONDS" | "DURATION" => Some(Self::Seconds),
            "MINUTES" => Some(Self::Minutes),
            _ => None,
        }
    }

    fn length(self) -> Duration {
        match self {
            Self::Milliseconds => Duration::from_millis(1),
            Self::Seconds => Duration::from_secs(1),
            Self::Minutes => Duration::from_secs(60),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Milliseconds => "milliseconds",
            Self::Seconds => "seconds",
            Self::Minutes => "minutes",
        }
    }
}

/// Parses a duration of any length and precision.
pub fn parse(value: &str, unit: Unit) -> Result<Duration, String> {
    let value = text::clean(value);
    check_unambiguous(value)?;
    let duration = match (value.parse::<u64>(), value.parse::<f64>()) {
        // Exactly, which a float is not for large numbers.
        (Ok(count), _) if unit == Unit::Seconds => Some(Duration::from_secs(count)),
        (Ok(count), _) if unit == Unit::Milliseconds => Some(Duration::from_millis(count)),
        (_, Ok(count)) => Duration::try_from_secs_f64(count * unit.length().as_secs_f64()).ok(),
        _ => sum_of_terms(value),
    };
    let unit = unit.name();
    duration.ok_or_else(|| format!("expected {unit}, or a duration such as 30s, 2m or 1h"))
}

/// Adds up terms such as `1h 30m`. humantime would do that too, but panics if the sum is too large.
fn sum_of_terms(text: &str) -> Option<Duration> {
    let (mut sum, mut rest) = (Duration::ZERO, text);
    loop {
        let unit = rest.find(char::is_alphabetic).unwrap_or(rest.len());
        let digit = rest[unit..].find(|it: char| it.is_ascii_digit());
        let (term, others) = rest.split_at(digit.map_or(rest.len(), |digit| unit + digit));
        sum = sum.checked_add(humantime::parse_duration(term).ok()?)?;
        if others.is_empty() {
            return Some(sum);
        }
        rest = others;
    }
}

/// Refuses a duration with the unit `M`, and shows how to write each of its meanings.
pub fn check_unambiguous(value: &str) -> Result<(), String> {
    let value = text::clean(value);
    if !has_capital_m(value) || sum_of_terms(value).is_none() {
        return Ok(());
    }
    let [minutes, months] = ["m", "months"].map(|unit| value.replace('M', unit));
    Err(format!(
        "M could mean minutes or months: write {minutes} or {months}"
    ))
}

/// Parses a duration that is a whole number of `unit` within `bounds`, and returns that number.
pub fn count(value: &str, unit: Unit, bounds: &RangeInclusive<u64>) -> Result<u64, String> {
    let (nanos, length) = (parse(value, unit)?.as_nanos(), unit.length().as_nanos());
    let count = u64::try_from(nanos / length).ok();
    let (min, max, name) = (bounds.start(), bounds.end(), unit.name());
    match count.filter(|count| bounds.contains(count)) {
        _ if nanos % length != 0 => Err(format!("expected whole {name}")),
        Some(count) => Ok(count),
        None => Err(format!("it must be {min} to {max} {name}")),
    }
}

/// Returns true if `value` counts months or years, which [`parse`] takes at their average length.
pub fn has_calendar_unit(value: &str) -> bool {
    let mut units = value.split(|letter: char| !letter.is_ascii_alphabetic());
    units.any(|unit| unit.starts_with(['M', 'y']) || unit.starts_with("mon"))
}

/// Returns true if `value` has the unit `M`, which could mean minutes or months.
pub fn has_capital_m(value: &str) -> bool {
    let mut units = value.split(|letter: char| !letter.is_ascii_alphabetic());
    units.any(|unit| unit == "M")
}

/// Returns [`count`] as the parser of a flag.
pub fn counter(
    unit: Unit,
    bounds: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |value| count(value, unit, &bounds)
}

#[cfg(test)]
mod tests {
    use super::Unit::{Milliseconds, Minutes, Seconds};
    use super::*;

    #[test]
    fn only_a_bare_number_depends_on_the_unit() {
        // The text, and its milliseconds for each unit.
        for (text, expected) in [
            ("2", [2, 2_000, 120_000]),
            ("'2' ", [2, 2_000, 120_000]),
            ("250ms", [250; 3]),
            ("1h 30m", [5_400_000; 3]),
            ("2 minutes", [120_000; 3]),
            ("1.5s", [1_500; 3]),
        ] {
            let parsed = [Milliseconds, Seconds, Minutes].map(|unit| parse(text, unit));
            assert_eq!(
                parsed,
                expected.map(Duration::from_millis).map(Ok),
                "{text}"
            );
        }
        for wrong in ["", "soon", "-1", "-1s", "inf", "NaN", "1e300", "5x"] {
            assert!(parse(wrong, Seconds).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_sum_beyond_the_largest_duration_is_an_error() {
        let largest = format!("{}s", u64::MAX);
        assert_eq!(parse(&largest, Seconds), Ok(Duration::from_secs(u64::MAX)));
        for more in ["1000ms", "1s", "0.5s 0.5s", "999999999ns1ns"] {
            assert!(parse(&format!("{largest} {more}"), Seconds).is_err());
        }
    }

    #[test]
    fn a_count_is_never_rounded_or_clamped() {
        let minutes = counter(Minutes, 1..=120);
        assert_eq!(minutes("2h"), Ok(120));
        assert_eq!(minutes("90s"), Err("expected whole minutes".into()));
        for outside in ["0", "121", "1d"] {
            assert_eq!(minutes(outside), Err("it must be 1 to 120 minutes".into()));
        }
    }
}
