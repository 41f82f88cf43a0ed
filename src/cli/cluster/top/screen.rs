//! Draws a picture: the heading, a chart of the grants if there is room, and the tables in rows.

use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Text};
use ratatui::widgets::{Block, RenderDirection, Row, Sparkline, Table};

use super::picture::Picture;
use crate::admin::Panel;
use crate::escape;

/// The lines of the chart, and the least lines of a screen that shows it.
const CHART_LINES: u16 = 6;
const CHART_FROM_LINES: u16 = 30;

/// The lines of a table beside its rows: two borders and its head.
const FRAME_LINES: usize = 3;

/// The tables of keys get two rows of the screen if this many lines are left for them.
const TWO_ROWS_FROM_LINES: u16 = 12;

/// The narrowest first column. Columns on the right are cut or dropped before it gets less.
const FIRST_COLUMN_MIN: u16 = 10;

/// A column that would be cut to less than this is dropped.
const CUT_COLUMN_MIN: u16 = 8;

pub(super) fn draw(frame: &mut Frame<'_>, picture: &Picture, colours: bool) {
    let colour = |colour| Style::new().fg(if colours { colour } else { Color::Reset });
    let mut head = Text::from(match &picture.top {
        Some(top) if top.active => line(&top.heading).bold(),
        Some(top) => line(&top.heading).style(colour(Color::Yellow)),
        None => line("no node answers").bold(),
    });
    let warnings = picture.top.iter().flat_map(|top| &top.warnings);
    head.extend(
        warnings
            .chain(&picture.problems)
            .map(|problem| line(problem).style(colour(Color::Red))),
    );
    let chart_lines = CHART_LINES * u16::from(frame.area().height >= CHART_FROM_LINES);
    let parts = [cells(head.height()), chart_lines].map(Length);
    let layout = Layout::vertical(parts.into_iter().chain([Fill(1), Length(1)]));
    let [head_area, chart_area, tables_area, foot_area] = layout.areas(frame.area());
    frame.render_widget(head, head_area);
    frame.render_widget("q quits".dim(), foot_area);
    if let Some(top) = &picture.top {
        let peak = top.grants_per_second.iter().max().unwrap_or(&0);
        let chart = Sparkline::default()
            .block(block(&format!("Grants per second, peak {peak}")))
            .data(top.grants_per_second.iter().rev())
            .direction(RenderDirection::RightToLeft)
            .style(colour(Color::Cyan));
        frame.render_widget(chart, chart_area);
        draw_tables(frame, &top.panels, tables_area);
    }
}

/// Draws from the top down, so a small screen loses the last rows of the last tables.
fn draw_tables(frame: &mut Frame<'_>, panels: &[Panel], mut rest: Rect) {
    // Two pairs, and then the tables of keys, of which the last is the widest.
    let (pairs, keys) = panels.split_at(panels.len().min(4));
    for group in pairs.chunks(2) {
        rest = draw_side_by_side(frame, group, rest, u16::MAX);
    }
    if rest.height >= TWO_ROWS_FROM_LINES {
        let (narrow, wide) = keys.split_at(keys.len().min(2));
        rest = draw_side_by_side(frame, narrow, rest, rest.height / 2);
        draw_side_by_side(frame, wide, rest, u16::MAX);
    } else {
        draw_side_by_side(frame, keys, rest, u16::MAX);
    }
}

/// Draws `group` into at most `lines_max` lines at the top of `rest`. Returns the area below.
fn draw_side_by_side(frame: &mut Frame<'_>, group: &[Panel], rest: Rect, lines_max: u16) -> Rect {
    let Some(first) = group.first() else {
        return rest;
    };
    // Many failovers must leave room for the tables below them.
    let rows_beside = usize::from(frame.area().height / 6);
    let rows = group.iter().map(|panel| panel.rows.len()).max();
    let rows = rows.unwrap_or(0).min(rows_beside.max(first.rows.len()));
    let lines = cells(rows + FRAME_LINES).min(lines_max);
    let [area, below] = Layout::vertical([Length(lines), Fill(1)]).areas(rest);
    let shares = group.iter().map(|panel| panel.columns.len().div_ceil(4));
    let parts = Layout::horizontal(shares.map(|share| Fill(cells(share)))).split(area);
    for (panel, part) in group.iter().zip(parts.iter()) {
        frame.render_widget(table(panel, part.width), *part);
    }
    below
}

/// Makes a table whose first column gets what the others leave of `width`.
fn table(panel: &Panel, width: u16) -> Table<'static> {
    let widths = (1..panel.columns.len()).map(|column| {
        let texts = panel
            .rows
            .iter()
            .chain([&panel.columns])
            .filter_map(|row| row.get(column));
        let widest = texts.map(|text| line(text).width()).max().unwrap_or(0);
        cells(widest).min(width.div_ceil(3))
    });
    let room = width.saturating_sub(2 + FIRST_COLUMN_MIN);
    let widths = widths.scan(room, |room, width| {
        let width = width.min(room.saturating_sub(1).max(CUT_COLUMN_MIN));
        *room = room.checked_sub(width + 1)?;
        Some(width)
    });
    let mut widths = Vec::from_iter(widths);
    let others: u16 = widths.iter().map(|width| width + 1).sum();
    widths.insert(0, width.saturating_sub(2 + others));
    let row = |texts: &Vec<String>| {
        let texts = texts.iter().zip(&widths);
        let lines = texts.map(|(text, width)| shortened(text, (*width).into()));
        Row::new(lines.enumerate().map(|(column, line)| match column {
            0 => line,
            _ => line.right_aligned(),
        }))
    };
    Table::new(
        panel.rows.iter().map(row),
        widths.iter().copied().map(Length),
    )
    .header(row(&panel.columns).dim())
    .block(block(&panel.title))
}

/// Makes a line of at most `width` columns. A longer text loses its middle, because URLs and keys
/// are recognized by their start and differ at their end.
fn shortened(text: &str, width: usize) -> Line<'static> {
    let whole = line(text);
    if whole.width() <= width {
        return whole;
    }
    let parts = whole.styled_graphemes(Style::new());
    let parts = Vec::from_iter(parts.map(|part| part.symbol));
    let fitting = |parts: &mut dyn Iterator<Item = &&str>, room: usize| {
        let fit = |room: &mut usize, part: &&str| {
            *room = room.checked_sub(Line::from(*part).width())?;
            Some(())
        };
        parts.scan(room, fit).count()
    };
    let head_room = width * 3 / 5;
    let head = fitting(&mut parts.iter(), head_room);
    let tail = fitting(&mut parts.iter().rev(), width.saturating_sub(head_room + 1));
    let (head, tail) = (parts[..head].concat(), parts[parts.len() - tail..].concat());
    Line::from(format!("{head}…{tail}"))
}

fn block(title: &str) -> Block<'static> {
    Block::bordered().title(line(&format!(" {title} ")).bold())
}

/// Makes a line of text that may come from a server.
fn line(text: &str) -> Line<'static> {
    Line::from(escape::inline(text))
}

fn cells(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;
    use crate::admin::Top;

    fn drawn(columns: u16, lines: u16) -> String {
        let panel = |(number, rows)| Panel {
            title: format!("table {number}"),
            columns: vec!["key".into(), "count".into()],
            rows: vec![vec![format!("{number}\u{1b}\u{202e}"), "7".into()]; rows],
        };
        let mut panels: Vec<Panel> = (1..).zip([3, 8, 6, 4, 10, 10, 10]).map(panel).collect();
        let columns_of_locks = ["left", "held", "label", "identity", "mode"];
        panels[6].columns.extend(columns_of_locks.map(String::from));
        for row in &mut panels[6].rows {
            row.extend(["9s", "3h", "host-7", "payments", "exclusive"].map(String::from));
        }
        let top = Top {
            heading: "a:1 leads".into(),
            active: true,
            term: Some(1),
            grants_per_second: vec![0, 5, 9],
            warnings: vec!["c:1 has not answered".into()],
            panels,
        };
        let picture = Picture {
            top: Some(top),
            problems: vec!["admin b:1: refused".into()],
        };
        let mut terminal = Terminal::new(TestBackend::new(columns, lines)).unwrap();
        terminal.draw(|frame| draw(frame, &picture, true)).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn a_standard_terminal_shows_rows_of_every_table_escaped() {
        let screen = drawn(80, 24);
        for number in 1..=7 {
            assert!(screen.contains(&format!("{number}\\u{{1b}}")), "{screen}");
        }
        assert!(screen.contains("7\\u{1b}\\u{202e}"), "{screen}");
        assert!(screen.contains("a:1 leads") && screen.contains("b:1: refused"));
        assert!(screen.contains("c:1 has not answered"));
    }

    #[test]
    fn a_standard_terminal_has_room_for_labels_and_a_large_one_for_every_column() {
        let screen = drawn(80, 24);
        assert!(
            screen.contains("host-7") && !screen.contains("exclusive"),
            "{screen}"
        );
        let screen = drawn(80, 50);
        assert!(screen.contains("host-7 payments exclusive"), "{screen}");
    }

    #[test]
    fn a_long_cell_keeps_its_start_and_its_end() {
        let url = format!("https://ci.example.com/{}/runs/4711", "x".repeat(67));
        let panel = Panel {
            title: "Held locks".into(),
            columns: vec!["key".into(), "label".into()],
            rows: vec![vec![format!("jobs/{}/7", "在".repeat(40)), url]],
        };
        let mut terminal = Terminal::new(TestBackend::new(80, 4)).unwrap();
        let draw = |frame: &mut Frame<'_>| frame.render_widget(table(&panel, 80), frame.area());
        terminal.draw(draw).unwrap();
        let screen = terminal.backend().to_string();
        for part in ["│jobs/在", "/7 ", "https://ci.exam", "…/runs/4711│"] {
            assert!(screen.contains(part), "{part}: {screen}");
        }
    }

    #[test]
    fn any_size_is_drawn_and_a_large_one_has_the_chart() {
        for (columns, lines) in [(1, 1), (3, 50), (200, 2)] {
            assert!(!drawn(columns, lines).contains("peak"));
        }
        assert!(drawn(120, 40).contains("peak 9"));
    }
}
