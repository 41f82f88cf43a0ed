//! Draws a picture: the problems, the heading, the tables in rows, and a chart if there is room.

use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Text};
use ratatui::widgets::{Block, RenderDirection, Row, Sparkline, Table};
use ticketing_server::admin::{Panel, Top};
use ticketing_server::escape;

use super::picture::{Picture, sections, title};

/// The lines of the chart, and the least lines of a screen that shows it.
const CHART_LINES: u16 = 6;
const CHART_FROM_LINES: u16 = 40;

/// Problems take at most one line in so many.
const PROBLEMS_SHARE: u16 = 3;

/// The lines of a table beside its rows: two borders and its head.
const FRAME_LINES: usize = 3;

/// A table is not cut below this for the sake of those that follow.
const TABLE_LINES_MIN: u16 = 6;

/// The narrowest first column. Columns on the right are cut or dropped before it gets less.
const FIRST_COLUMN_MIN: u16 = 10;

/// A column that would be cut to less than this is dropped.
const CUT_COLUMN_MIN: u16 = 8;

pub(super) fn draw(frame: &mut Frame<'_>, picture: &Picture, colours: bool) {
    let colour = |colour| Style::new().fg(if colours { colour } else { Color::Reset });
    let warnings = picture.top.iter().flat_map(|top| &top.warnings);
    let problems = warnings.chain(&picture.problems);
    let problems = problems.flat_map(|problem| wrapped(problem, frame.area().width.into()));
    let problems = problems.take(usize::from(frame.area().height / PROBLEMS_SHARE).max(1));
    let mut head = Text::from_iter(problems.map(|line| line.style(colour(Color::Red))));
    head.push_line(match &picture.top {
        Some(top) if top.active => line(&top.heading).bold(),
        Some(top) => line(&top.heading).style(colour(Color::Yellow)),
        None => line("no node answers").bold(),
    });
    let chart_lines = CHART_LINES * u16::from(frame.area().height >= CHART_FROM_LINES);
    let head_lines = cells(head.height());
    let layout = Layout::vertical([Length(head_lines), Fill(1), Length(chart_lines), Length(1)]);
    let [head_area, tables_area, chart_area, foot_area] = layout.areas(frame.area());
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
        draw_tables(frame, top, tables_area, colours);
    }
}

/// Draws the jobs, the locks, and the cluster's tables in pairs, as far as they fit.
fn draw_tables(frame: &mut Frame<'_>, top: &Top, mut rest: Rect, colours: bool) {
    let (first, cluster) = sections(top);
    let first_count = first.len();
    let groups = first.into_iter().map(std::slice::from_ref);
    let groups = Vec::from_iter(groups.chain(cluster.chunks(2)));
    let height = |group: &[Panel]| {
        let rows = group.iter().map(|panel| panel.rows.len());
        rows.max().unwrap_or(0) + FRAME_LINES
    };
    for (index, group) in groups.iter().enumerate() {
        if usize::from(rest.height) <= FRAME_LINES {
            break;
        }
        // A long table leaves room for those below it. The jobs and the locks each get up to half.
        let sharers = cells(groups.len() - index).min(if index < first_count { 2 } else { 3 });
        let share = rest.height / sharers;
        let later = groups[index + 1..].iter().map(|group| height(group));
        let spare = rest.height.saturating_sub(cells(later.sum()));
        let lines = cells(height(group)).min(share.max(spare).max(TABLE_LINES_MIN));
        let [area, below] = Layout::vertical([Length(lines), Fill(1)]).areas(rest);
        let parts = Layout::horizontal(group.iter().map(|_| Fill(1))).split(area);
        for (panel, part) in group.iter().zip(parts.iter()) {
            frame.render_widget(table(panel, *part, colours), *part);
        }
        rest = below;
    }
}

fn state_colour(state: &str) -> Color {
    match state {
        "ok" => Color::Green,
        "running" => Color::Cyan,
        "overdue" => Color::Yellow,
        _ => Color::Red,
    }
}

/// Makes a table whose first column gets what the others leave of the width.
fn table(panel: &Panel, Rect { width, height, .. }: Rect, colours: bool) -> Table<'static> {
    let widths = (1..panel.columns.len()).map(|column| {
        let texts = panel
            .rows
            .iter()
            .chain([&panel.columns])
            .filter_map(|row| row.get(column));
        let widest = texts.map(|text| line(text).width()).max().unwrap_or(0);
        cells(widest).min(width.div_ceil(3))
    });
    // Keys matter more than the last columns, so they get up to a quarter of the width.
    let keys = panel.rows.iter().filter_map(|row| row.first());
    let first = cells(keys.map(|key| line(key).width()).max().unwrap_or(0));
    let room = width.saturating_sub(2 + first.min(width / 4).max(FIRST_COLUMN_MIN));
    let widths = widths.scan(room, |room, width| {
        let width = width.min(room.saturating_sub(1).max(CUT_COLUMN_MIN));
        *room = room.checked_sub(width + 1)?;
        Some(width)
    });
    let mut widths = Vec::from_iter(widths);
    let others: u16 = widths.iter().map(|width| width + 1).sum();
    widths.insert(0, width.saturating_sub(2 + others));
    let row = |texts: &Vec<String>, colours: bool| {
        let lines = texts
            .iter()
            .zip(&widths)
            .map(|(text, width)| shortened(text, (*width).into()));
        Row::new(lines.enumerate().map(|(column, line)| match column {
            0 => line,
            _ if colours && panel.columns[column] == "state" => {
                line.right_aligned().fg(state_colour(&texts[column]))
            }
            _ => line.right_aligned(),
        }))
    };
    let rows_max = usize::from(height).saturating_sub(FRAME_LINES);
    Table::new(
        panel.rows.iter().map(|texts| row(texts, colours)),
        widths.iter().copied().map(Length),
    )
    .header(row(&panel.columns, false).dim())
    .block(block(&title(panel, rows_max)))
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

/// Breaks `text` at spaces into lines of `width` columns.
fn wrapped(text: &str, width: usize) -> Vec<Line<'static>> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(last) if line(last).width() + line(word).width() < width => {
                *last += &format!(" {word}");
            }
            Some(_) => lines.push(format!("  {word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.iter().map(|text| line(text)).collect()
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

    fn drawn(columns: u16, lines: u16) -> String {
        let panel = |(number, rows)| Panel {
            title: format!("table {number}"),
            columns: vec!["key".into(), "count".into()],
            rows: vec![vec![format!("{number}\u{1b}\u{202e}"), "7".into()]; rows],
            left_out: 0,
            more: false,
        };
        let mut panels: Vec<Panel> = (1..).zip([3, 8, 6, 4, 10, 10, 10]).map(panel).collect();
        let columns_of_locks = ["left", "held", "label", "identity", "mode"];
        panels[6].columns.extend(columns_of_locks.map(String::from));
        for row in &mut panels[6].rows {
            row.extend(["9s", "3h", "host-7", "payments", "exclusive"].map(String::from));
        }
        let top = Top {
            summary: String::new(),
            healthy: false,
            heading: "a:1 leads".into(),
            active: true,
            term: Some(1),
            grants_per_second: vec![0, 5, 9],
            warnings: vec![format!(
                "c:1 has not answered, {}the end",
                "and so on, ".repeat(9)
            )],
            jobs: Some(Panel {
                left_out: 3980,
                ..panel((0, 20))
            }),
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
    fn jobs_and_locks_come_first_escaped_and_with_the_number_left_out() {
        for (lines, tables) in [(24, "0712"), (70, "07123456")] {
            let screen = drawn(80, lines);
            let place = |number| screen.find(&format!("{number}\\u{{1b}}")).expect(&screen);
            assert!(tables.chars().map(place).is_sorted(), "{screen}");
        }
        let screen = drawn(80, 24);
        assert!(screen.contains("table 0, 3,994 more not shown"), "{screen}");
        assert!(screen.contains("7\\u{1b}\\u{202e}"), "{screen}");
        let head = [
            "c:1 has not answered",
            "the end",
            "b:1: refused",
            "a:1 leads",
        ];
        assert!(
            head.map(|text| screen.find(text).expect(&screen))
                .is_sorted()
        );
    }

    #[test]
    fn a_narrow_terminal_has_room_for_labels_and_a_standard_one_for_every_column() {
        let screen = drawn(40, 24);
        assert!(
            screen.contains("host-7") && !screen.contains("exclusive"),
            "{screen}"
        );
        let screen = drawn(80, 24);
        assert!(screen.contains("host-7 payments exclusive"), "{screen}");
    }

    #[test]
    fn a_long_cell_keeps_its_start_and_its_end() {
        let url = format!("https://ci.example.com/{}/runs/4711", "x".repeat(67));
        let panel = Panel {
            title: "Held locks".into(),
            columns: vec!["key".into(), "label".into()],
            rows: vec![vec![format!("jobs/{}/7", "在".repeat(40)), url]],
            left_out: 0,
            more: false,
        };
        let mut terminal = Terminal::new(TestBackend::new(80, 4)).unwrap();
        let draw = |frame: &mut Frame<'_>| {
            frame.render_widget(table(&panel, frame.area(), true), frame.area())
        };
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
