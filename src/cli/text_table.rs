//! Columns of text that line up.

use ticketing_server::escape;

/// The room that [`TextTable::fitted`] tries to leave for the last column: enough for a label's
/// user and host.
const LAST_COLUMN_CHARS: usize = 20;

/// The side of its column that a text stands at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Align {
    Left,
    Right,
}

/// A table: the first row is its head.
pub(super) struct TextTable {
    sides: Vec<Align>,
    rows: Vec<Vec<String>>,
}

impl TextTable {
    /// A table with this head.
    pub(super) fn new<'a>(head: impl IntoIterator<Item = (&'a str, Align)>) -> Self {
        let head = Vec::from_iter(head);
        Self {
            sides: head.iter().map(|(_, side)| *side).collect(),
            rows: vec![head.iter().map(|(text, _)| (*text).to_owned()).collect()],
        }
    }

    /// Adds a row, escaped; a shorter one ends with free text that does not widen its column.
    pub(super) fn row(&mut self, cells: Vec<String>) {
        self.rows
            .push(cells.iter().map(|cell| escape::inline(cell)).collect());
    }

    /// Returns the lines, head first, without blanks at their ends.
    pub(super) fn lines(&self) -> Vec<String> {
        let columns = self.sides.len();
        let width = |column: usize| {
            let full = |row: &&Vec<String>| row.len() == columns || column + 1 < row.len();
            let cells = self.rows.iter().filter(full);
            let widths = cells.map(|row| row[column].chars().count());
            widths.max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&widths).zip(&self.sides);
            let cells = cells.map(|((text, &width), side)| match side {
                Align::Left => format!("{text:width$}"),
                Align::Right => format!("{text:>width$}"),
            });
            let mut cells: Vec<String> = cells.collect();
            if row.len() < columns
                && let (Some(last), Some(text)) = (cells.last_mut(), row.last())
            {
                last.clone_from(text);
            }
            cells.join("  ").trim_end().to_owned()
        };
        self.rows.iter().map(line).collect()
    }

    /// Returns the lines for a terminal of this `width`, or whole if there is none. Of the
    /// `optional` columns, which are listed most useful first, it keeps those that fit. Only the
    /// last column is ever cut, because people copy keys and tokens into commands.
    pub(super) fn fitted(&self, width: Option<usize>, optional: &[&str]) -> Vec<String> {
        let Some(width) = width else {
            return self.lines();
        };
        let mut dropped = optional.to_vec();
        for name in optional {
            let others = Vec::from_iter(dropped.iter().copied().filter(|other| other != name));
            if self.without(&others).width_needed() <= width {
                dropped = others;
            }
        }
        let lines = self.without(&dropped).lines();
        let width = width.max(lines[0].chars().count());
        lines.into_iter().map(|line| cut(line, width)).collect()
    }

    fn without(&self, dropped: &[&str]) -> Self {
        let head = &self.rows[0];
        let kept = (0..head.len()).filter(|&column| !dropped.contains(&head[column].as_str()));
        let row = |row: &Vec<String>| kept.clone().flat_map(|at| row.get(at).cloned()).collect();
        Self {
            sides: kept.clone().map(|column| self.sides[column]).collect(),
            rows: self.rows.iter().map(row).collect(),
        }
    }

    /// Returns the width of the table if its last column is cut to [`LAST_COLUMN_CHARS`].
    fn width_needed(&self) -> usize {
        let lines = self.lines();
        let last_head = self.rows[0].last().map_or(0, |head| head.chars().count());
        let before_last = lines[0].chars().count() - last_head;
        let widest = lines.iter().map(|line| line.chars().count()).max();
        widest.unwrap_or(0).min(before_last + LAST_COLUMN_CHARS)
    }
}

/// Shortens a line to `width` characters, and marks the cut.
pub(super) fn cut(line: String, width: usize) -> String {
    match line.chars().count() <= width {
        true => line,
        false => line.chars().take(width - 1).chain(['…']).collect(),
    }
}

/// Breaks a sentence between words to fit a terminal of this `width`, if there is one.
pub(super) fn wrapped(sentence: &str, width: Option<usize>) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in sentence.split(' ') {
        let fits = |line: &str| {
            width.is_none_or(|width| line.chars().count() + word.chars().count() < width)
        };
        match lines.last_mut() {
            Some(line) if fits(line) => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Formats a number for people: 1234567 is 1,234,567.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a duration in milliseconds for people.
pub(super) fn brief(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms} ms"),
        1000..120_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        _ => format!("{} s", grouped(ms / 1000)),
    }
}

/// Formats a duration in milliseconds that may be days long, such as the age of a renewed lock.
pub(super) fn elapsed(ms: u64) -> String {
    let (seconds, minutes, hours) = (ms / 1000, ms / 60_000, ms / 3_600_000);
    match minutes {
        0..5 => brief(ms),
        5..60 => format!("{minutes} min {} s", seconds % 60),
        60..1440 => format!("{hours} h {} min", minutes % 60),
        _ => format!("{} d {} h", hours / 24, hours % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_free_text_does_not_widen_them() {
        let mut table = TextTable::new([
            ("NAME", Align::Left),
            ("COUNT", Align::Right),
            ("X", Align::Left),
        ]);
        table.row(vec!["a".into(), "1,000,000".into(), "y".into()]);
        table.row(vec!["longer".into(), "anything at all, at length".into()]);
        let expected = [
            "NAME        COUNT  X",
            "a       1,000,000  y",
            "longer  anything at all, at length",
        ];
        assert_eq!(table.lines(), expected);
    }

    #[test]
    fn a_narrow_terminal_keeps_the_most_useful_columns_that_fit() {
        let mut table =
            TextTable::new(["KEY", "WIDE", "A", "B", "LABEL"].map(|it| (it, Align::Left)));
        let label = "root@web-1.example.net pid 4711";
        table.row(
            ["backup", "0123456789", "a", "b", label]
                .map(Into::into)
                .into(),
        );
        let row = |width| table.fitted(width, &["WIDE", "B", "A"]).remove(1);
        assert_eq!(row(None), format!("backup  0123456789  a  b  {label}"));
        assert_eq!(row(Some(57)), row(None));
        assert_eq!(row(Some(43)), "backup  0123456789  b  root@web-1.example.…");
        assert_eq!(row(Some(34)), "backup  a  b  root@web-1.example.…");
        assert_eq!(row(Some(1)), "backup  root…");
    }

    #[test]
    fn a_sentence_is_broken_between_words_and_only_for_a_terminal() {
        assert_eq!(wrapped("ab cd  efghijk l", None), ["ab cd  efghijk l"]);
        assert_eq!(
            wrapped("ab cd efghijk l", Some(5)),
            ["ab cd", "efghijk", "l"]
        );
    }

    #[test]
    fn numbers_are_grouped_and_durations_brief() {
        let numbers = [0, 999, 1000, 1_234_567].map(grouped);
        assert_eq!(numbers, ["0", "999", "1,000", "1,234,567"]);
        let spans = [0, 999, 1050, 119_999, 120_000].map(brief);
        assert_eq!(spans, ["0 ms", "999 ms", "1.0 s", "119.9 s", "120 s"]);
        let ages = [299_999, 301_000, 3_660_000, 266_400_000].map(elapsed);
        assert_eq!(ages, ["299 s", "5 min 1 s", "1 h 1 min", "3 d 2 h"]);
    }
}
