//! Arranges the help: commands in groups, a `-h` that fits on a screen, and examples.
//!
//! `--help` keeps every flag with its own text. Man pages and completions are made from the plain
//! definition, so nothing here shortens them.

mod groups;

use clap::{Arg, Command};

use super::tools::reference::man_page;

/// The content of each `-h`, in paragraphs. The first line of one names its commands. A line with
/// two spaces has an argument and its summary, and any other line is a note.
const SHORT_HELP: &str = include_str!("short.txt");

/// The first line of the paragraph whose flags are shown for every command that has them.
const EVERY_COMMAND: &str = "*";

/// The width of the screen that `-h` is written for.
const COLUMNS: usize = 80;

/// The maximum number of examples in a help. The man page has all.
const EXAMPLES_MAX: usize = 2;

/// Returns the definition of the program with its help arranged.
pub(super) fn arranged(program: Command) -> Command {
    groups::listed(program.mut_subcommands(|command| shortened("", command)))
}

/// Arranges the help of a subcommand and those below it. `parents` ends with a space, or is empty.
fn shortened(parents: &str, command: Command) -> Command {
    let path = format!("{parents}{}", command.get_name());
    let lines = Vec::from_iter(lines_for(&path).chain(lines_for(EVERY_COMMAND)));
    let notes = Vec::from_iter(lines.iter().copied().filter(|line| !line.contains("  ")));
    let paragraphs = [examples(&path), notes.join("\n")];
    let paragraphs = Vec::from_iter(paragraphs.into_iter().filter(|text| !text.is_empty()));
    let exit_codes = command.get_after_long_help().map(ToString::to_string);
    let long = Vec::from_iter(paragraphs.iter().cloned().chain(exit_codes));
    command
        .mut_args(|argument| summarised(argument, &lines))
        .after_help(paragraphs.join("\n\n"))
        .after_long_help(long.join("\n\n"))
        .mut_subcommands(|below| shortened(&format!("{path} "), below))
}

/// Gives an argument its summary from `lines`, or leaves it to `--help` if it has none.
fn summarised(argument: Arg, lines: &[&'static str]) -> Arg {
    let name = name_of(&argument);
    let mut summaries = lines.iter().filter_map(|line| line.split_once("  "));
    let Some((_, summary)) = summaries.find(|(listed, _)| *listed == name) else {
        return argument.hide_short_help(true);
    };
    let full = argument.get_long_help().or(argument.get_help()).cloned();
    argument.long_help(full.unwrap_or_default()).help(summary)
}

/// Returns `--flag`, or the id of a positional argument.
fn name_of(argument: &Arg) -> String {
    let flag = argument.get_long().map(|flag| format!("--{flag}"));
    flag.unwrap_or_else(|| argument.get_id().to_string())
}

fn lines_for(path: &str) -> impl Iterator<Item = &'static str> {
    SHORT_HELP.split("\n\n").flat_map(move |paragraph| {
        let mut lines = paragraph.lines();
        let mut commands = lines.next().unwrap_or_default().split(", ");
        let is_named = commands.any(|command| command == path);
        lines.filter(move |_| is_named)
    })
}

/// Returns the first examples that need no line break, under their heading.
fn examples(path: &str) -> String {
    let examples = man_page::examples_of(&format!("ticketing {path}")).into_iter();
    let examples = examples.map(|(purpose, line)| format!("\n  # {purpose}\n  {line}"));
    let fitting = examples.filter(|text| text.lines().all(|line| line.len() <= COLUMNS));
    match String::from_iter(fitting.take(EXAMPLES_MAX)) {
        text if text.is_empty() => text,
        text => format!("Examples:{text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command_line::definition;

    const ROWS: usize = 24;

    /// Returns the program and every subcommand, at any depth.
    fn commands(mut program: Command) -> Vec<Command> {
        program.build();
        let (mut left, mut found) = (vec![program], Vec::new());
        while let Some(command) = left.pop() {
            left.extend(command.get_subcommands().cloned());
            found.push(command);
        }
        found
    }

    #[test]
    fn every_short_help_fits_on_a_screen_and_has_an_example() {
        let helps = commands(arranged(definition())).into_iter();
        let helps = helps.map(|command| command.term_width(COLUMNS).render_help().to_string());
        let fits = |help: &str| help.lines().count() <= ROWS && help.contains("\n  ticketing ");
        let wrong = Vec::from_iter(helps.filter(|help| !fits(help)));
        assert!(wrong.is_empty(), "{}", wrong.join("-----\n"));
    }

    #[test]
    fn the_long_help_keeps_every_subcommand_and_the_text_of_every_argument() {
        let arranged = commands(arranged(definition()));
        for (plain, command) in commands(definition()).iter().zip(arranged) {
            let help = command.term_width(0).render_long_help().to_string();
            let help = Vec::from_iter(help.split_whitespace()).join(" ");
            let arguments = plain
                .get_arguments()
                .filter(|it| it.get_id() != "help" && !it.is_hide_set());
            let texts = arguments.filter_map(|it| Some(it.get_help()?.to_string()));
            let abouts = (plain.get_subcommands())
                .filter_map(|it| Some(format!("{} {}", it.get_name(), it.get_about()?)));
            for text in texts.chain(abouts) {
                assert!(help.contains(&text), "{plain} --help lacks {text:?}");
            }
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn every_summary_belongs_to_an_argument() {
        let commands = commands(definition());
        let heads = SHORT_HELP.split("\n\n").filter_map(|it| it.lines().next());
        for path in heads.flat_map(|head| head.split(", ")) {
            let bin_name = format!("ticketing {path}");
            let named = (commands.iter())
                .filter(|it| path == EVERY_COMMAND || it.get_bin_name() == Some(&bin_name));
            let names = Vec::from_iter(named.flat_map(Command::get_arguments).map(name_of));
            for (name, _) in lines_for(path).filter_map(|line| line.split_once("  ")) {
                assert!(names.iter().any(|it| it == name), "{path} has no {name}");
            }
        }
    }
}
