//! Explains why a cron schedule was refused, and names the nearest remedy.
//!
//! Nothing here accepts a schedule. A suggestion is made only if the caller's `is_valid` accepts
//! it. The texts also reach libraries and HTTP, so they are short and name few flags.

use std::ops::RangeInclusive;

/// The longest part of a schedule that an explanation quotes.
const QUOTED_BYTES_MAX: usize = 40;

const BELOW_A_MINUTE: &str = "Below a minute, use a period (`per` or --per)";

/// The fields, with their numbers and what else they take.
const FIELDS: [(&str, RangeInclusive<u64>, &str); 5] = [
    ("minute", 0..=59, ""),
    ("hour", 0..=23, ""),
    ("day", 1..=31, ""),
    ("month", 1..=12, " or jan-dec"),
    ("weekday", 0..=7, " or sun-sat"),
];

/// The shorthands of systemd, whose week begins on Monday.
const SYSTEMD_WORDS: [(&str, &str); 8] = [
    ("minutely", "* * * * *"),
    ("hourly", "@hourly"),
    ("daily", "@daily"),
    ("weekly", "0 0 * * mon"),
    ("monthly", "@monthly"),
    ("quarterly", "0 0 1 1,4,7,10 *"),
    ("yearly", "@yearly"),
    ("annually", "@yearly"),
];

/// The days in the order of cron's numbers, which begin at 0. Those of Quartz begin at 1.
const WEEKDAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];

/// Returns the explanation for the words of a schedule in a syntax other than five fields, if that
/// syntax is known.
pub fn other_syntax(words: &[&str], is_valid: impl Fn(&str) -> bool) -> Option<String> {
    let example = |fields: Option<String>| {
        let fields = fields.filter(|it| it.len() <= QUOTED_BYTES_MAX && is_valid(it));
        fields.map_or("such as '30 1 * * *'".into(), |it| format!("here '{it}'"))
    };
    let either_week = |fields: &[&str]| {
        let (weekday, first) = from_quartz(fields[4])?;
        let (text, cron, quartz) = (fields.join(" "), WEEKDAYS[first % 7], WEEKDAYS[first - 1]);
        (text.len() <= QUOTED_BYTES_MAX && is_valid(&text)).then(|| {
            format!(
                "expected five fields, without seconds or a year: here '{text}' if {first} means \
                 {cron}, as in cron and Spring, or '{} {weekday}' if it means {quartz}, as in \
                 Quartz. {BELOW_A_MINUTE}",
                fields[..4].join(" ")
            )
        })
    };
    let first = words.first()?.to_ascii_lowercase();
    let shorthand = SYSTEMD_WORDS.iter().find(|(word, _)| *word == first);
    Some(match words {
        [_, rest @ ..] if first == "@every" => {
            let period = rest.first().filter(|it| it.len() <= QUOTED_BYTES_MAX);
            format!(
                "@every is an interval: give it as a period (`per` or --per {}), or use five \
                 fields, such as '*/5 * * * *'",
                period.unwrap_or(&"5m")
            )
        }
        [_, rest @ ..] if first.starts_with("tz=") || first.starts_with("cron_tz=") => format!(
            "give the time zone separately (`tz` or --tz), and only five fields, {}",
            example(Some(rest.join(" ")))
        ),
        _ if shorthand.is_some() || words.iter().take(3).any(|word| word.contains(':')) => {
            let fields = shorthand.map(|(_, fields)| (*fields).to_owned());
            format!(
                "this looks like a systemd calendar: give the same times as five fields of cron \
                 (minute, hour, day, month, weekday) or a macro, {}",
                example(fields.or_else(|| systemd_fields(words)))
            )
        }
        // Quartz's fields with a year and no seconds, as in AWS.
        [_, _, "?", _, _, _] if let Some(both) = either_week(&words[..5]) => both,
        [_, _, _, _, _, _, ..] if let Some(both) = either_week(&words[1..6]) => both,
        [_, _, _, _, _, _, ..] if is_valid(&words[1..6].join(" ")) => format!(
            "expected five fields, without seconds or a year. If the first field is seconds, \
             leave it out, {}. {BELOW_A_MINUTE}",
            example(Some(words[1..6].join(" ")))
        ),
        [_, _, _, _, _, _, ..] => format!(
            "expected five fields, without seconds, a year, a user or a command, {}",
            example(Some(words[..5].join(" ")))
        ),
        _ => return None,
    })
}

/// Renumbers a weekday field of Quartz for cron, and also returns its first day as it was written.
/// Returns `None` if it has no numbered day, or one that Quartz lacks.
fn from_quartz(field: &str) -> Option<(String, usize)> {
    let (mut renumbered, mut first) = (String::new(), None);
    for part in field.split_inclusive([',', '-']) {
        // A step, or the week after `#`, stays in the rest.
        let rest = part.trim_start_matches(|it: char| it.is_ascii_digit());
        match part[..part.len() - rest.len()].parse::<usize>() {
            Ok(day @ 1..=7) => {
                first.get_or_insert(day);
                renumbered += &format!("{}{rest}", day - 1);
            }
            Ok(_) => return None,
            Err(_) => renumbered += part,
        }
    }
    Some((renumbered, first?))
}

/// Translates the common form of a systemd calendar: `[WEEKDAYS] [*-MONTH-DAY] HOUR:MINUTE[:00]`.
fn systemd_fields(words: &[&str]) -> Option<String> {
    let at = words.iter().position(|word| word.contains(':'))?;
    let ([hour, minute] | [hour, minute, "00"]) = Vec::from_iter(words[at].split(':'))[..] else {
        return None;
    };
    let (weekday, date) = match words[..at] {
        [] => ("*", "*-*-*"),
        [date] if date.starts_with('*') => ("*", date),
        // With a day too, systemd needs both to match and cron only one.
        [weekday] | [weekday, "*-*-*"] => (weekday, "*-*-*"),
        _ => return None,
    };
    let ["*", month, day] = Vec::from_iter(date.split('-'))[..] else {
        return None;
    };
    let fields = [minute, hour, day, month, weekday].map(|field| match field.parse::<u8>() {
        Ok(number) => number.to_string(),
        Err(_) => field.replace("..", "-").to_ascii_lowercase(),
    });
    Some(fields.join(" "))
}

/// Returns the explanation for the first of five fields that is invalid on its own.
pub fn invalid_field(fields: &[&str], is_valid: impl Fn(&str) -> bool) -> Option<String> {
    let is_invalid = |(index, field): &(usize, &&str)| {
        let mut alone = ["*"; FIELDS.len()];
        alone[*index] = field;
        !is_valid(&alone.join(" "))
    };
    let (index, field) = (fields.iter().take(FIELDS.len()).enumerate()).find(is_invalid)?;
    let (name, range, names) = &FIELDS[index];
    let (min, max) = (range.start(), range.end());
    let fault = field.split(',').find_map(|item| item_fault(item, range));
    Some(format!(
        "field {} of 5 ({name} {min}-{max}{names}) is {:?}: {}",
        index + 1,
        &field[..field.floor_char_boundary(QUOTED_BYTES_MAX)],
        fault.unwrap_or_else(|| {
            "expected `*`, a value, a range from low to high, a step such as */5, or a list".into()
        })
    ))
}

/// Returns what is wrong with the numbers in one item of a list.
fn item_fault(item: &str, range: &RangeInclusive<u64>) -> Option<String> {
    let (values, step) = item.split_once('/').unwrap_or((item, ""));
    let numbers = Vec::from_iter(values.split('-').filter_map(|it| it.parse::<u64>().ok()));
    if let Some(number) = numbers.iter().find(|number| !range.contains(number)) {
        return Some(format!("{number} is out of range"));
    }
    match numbers[..] {
        _ if step == "0" => Some("a step must be at least 1".into()),
        [from, to] if from > to => Some(format!(
            "a range cannot wrap around, so write {from}-{},{}-{to}",
            range.end(),
            range.start()
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::schedule::Schedule;

    #[test]
    fn a_refusal_names_its_cause_and_the_nearest_remedy() {
        for (text, cause, remedy) in [
            ("0 30 1 * * *", "seconds", "here '30 1 * * *'"),
            ("0 0 12 * * ? 2027", "seconds", "here '0 12 * * ?'"),
            (
                "0 0 3 ? * 2",
                "'0 3 ? * 2' if 2 means Tuesday",
                "'0 3 ? * 1' if it means Monday",
            ),
            ("0 0 3 ? * 7,1 *", "7 means Sunday", "'0 3 ? * 6,0'"),
            ("0 0 3 ? * 2-6/2", "'0 3 ? * 2-6/2'", "'0 3 ? * 1-5/2'"),
            ("0 0 3 ? * 6#3", "'0 3 ? * 6#3'", "'0 3 ? * 5#3'"),
            ("0 0 3 ? * 6L", "'0 3 ? * 6L'", "'0 3 ? * 5L'"),
            ("0 3 ? * 2 *", "'0 3 ? * 2'", "'0 3 ? * 1'"),
            ("0 0 3 ? * MON#2", "seconds", "here '0 3 ? * MON#2'. "),
            ("0 0 3 * * 0-2", "seconds", "here '0 3 * * 0-2'. "),
            ("0 0 3 ? * 7-1", "seconds", "such as"),
            ("*/10 * * * * 1-5", "Quartz", "--per"),
            ("30 1 * * * root", "a user", "here '30 1 * * *'"),
            ("@every 90s", "interval", "--per 90s"),
            ("CRON_TZ=UTC 5 4 * * *", "--tz", "here '5 4 * * *'"),
            ("daily", "systemd", "here '@daily'"),
            ("weekly", "systemd", "here '0 0 * * mon'"),
            ("01:30 Europe/Berlin", "systemd", "here '30 1 * * *'"),
            ("*-*-01 04:00:00", "systemd", "here '0 4 1 * *'"),
            ("Mon..Fri 09:00", "systemd", "here '0 9 * * mon-fri'"),
            ("Sat *-*-1..7 18:00", "systemd", "such as"),
            ("*:*:30", "systemd", "such as"),
            ("30", "in quotes", "such as"),
            ("", "in quotes", "such as"),
            ("60 1 * * *", "1 of 5 (minute 0-59)", "60 is out of range"),
            ("0 1,24 * * *", "(hour 0-23)", "24 is out of range"),
            ("0 0 0 * *", "(day 1-31)", "0 is out of range"),
            ("0 0 1 6-13 *", "(month 1-12", "13 is out of range"),
            ("0 0 * * Monday", "sun-sat", "expected `*`"),
            ("0 22-2 * * *", "wrap", "22-23,0-2"),
            ("*/0 * * * *", "(minute 0-59)", "at least 1"),
        ] {
            let error = text.parse::<Schedule>().unwrap_err().to_string();
            let is_named = error.contains(cause) && error.contains(remedy);
            assert!(is_named, "{text}: {error}");
        }
    }
}
