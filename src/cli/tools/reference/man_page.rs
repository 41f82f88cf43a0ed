//! One man page: the sections that clap makes, then ENVIRONMENT, EXIT STATUS, EXAMPLES, SEE ALSO.

use std::io::{self, Write};

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use ticketing_server::config::is_own_variable;

use crate::cli::exit::CODES;

/// Paragraphs of two lines: what an example does, and its command.
const EXAMPLES: &str = include_str!("examples.txt");

/// The variables that a command under `lock` gets.
const LOCK_VARIABLES: [(&str, &str); 5] = [
    ("TICKETING_KEY", "the lock's name"),
    ("TICKETING_TOKEN", "the fencing token"),
    (
        "TICKETING_KEYS",
        "that name and those of --also, separated by spaces",
    ),
    (
        "TICKETING_TOKENS",
        "their fencing tokens, in the same order",
    ),
    ("TICKETING_LEASE_SECONDS", "the lease"),
];

/// Returns the name of a command's page, such as `ticketing-config-check`.
pub(super) fn name(command: &Command) -> &str {
    command.get_display_name().unwrap_or(command.get_name())
}

/// Writes the page of `command`, which is part of the built definition `program`.
pub(super) fn write(program: &Command, command: &Command, out: &mut dyn Write) -> io::Result<()> {
    // The long help ends with the exit codes, which have a section of their own here.
    Man::new(command.clone().after_long_help(None))
        // The macro's arguments go by position, so an empty date needs quotes.
        .date("\"\"")
        .source(concat!("ticketing ", env!("CARGO_PKG_VERSION")))
        .render(out)?;
    let mut page = Roff::new();
    environment(&mut page, command);
    exit_status(&mut page, command);
    page.control("SH", ["EXAMPLES"]);
    for (purpose, line) in examples(command) {
        item(&mut page, line, purpose);
    }
    see_also(&mut page, program, command);
    page.to_writer(out)
}

/// Returns the examples of a built command and its subcommands: purpose and command line.
pub(in crate::cli) fn examples(command: &Command) -> Vec<(&'static str, &'static str)> {
    examples_of(command.get_bin_name().unwrap_or(command.get_name()))
}

/// Returns the examples whose command lines begin with these words.
pub(in crate::cli) fn examples_of(words: &str) -> Vec<(&'static str, &'static str)> {
    let start = format!("{words} ");
    EXAMPLES
        .split("\n\n")
        .filter_map(|paragraph| paragraph.trim().split_once('\n'))
        .filter(|(_, line)| format!("{line} ").starts_with(&start))
        .collect()
}

fn item(page: &mut Roff, term: &str, meaning: &str) {
    page.control("TP", [])
        .text([bold(term)])
        .text([roman(meaning)]);
}

/// Lists the variables that the help of the flags names.
fn environment(page: &mut Roff, command: &Command) {
    let mut variables = Vec::new();
    for argument in command.get_arguments() {
        let (Some(flag), Some(help)) = (argument.get_long(), argument.get_help()) else {
            continue;
        };
        let help = help.to_string();
        let words = help.split(|c: char| !(c.is_ascii_uppercase() || c == '_'));
        for variable in words.filter(|word| is_own_variable(word) || *word == "RUST_LOG") {
            variables.push((variable.to_owned(), format!("See --{flag}.")));
        }
    }
    let introduction = if !variables.is_empty() {
        "A flag wins over its variable. An empty variable counts as not set."
    } else if command.has_subcommands() {
        "The page of each subcommand lists its variables."
    } else {
        "No flag of this command has a variable."
    };
    page.control("SH", ["ENVIRONMENT"])
        .text([roman(introduction)]);
    for (variable, meaning) in variables {
        item(page, &variable, &meaning);
    }
    if command.get_name() == "lock" {
        for (variable, meaning) in LOCK_VARIABLES {
            item(page, variable, &format!("Set for COMMAND: {meaning}."));
        }
    }
}

fn exit_status(page: &mut Roff, command: &Command) {
    let introduction = match command.get_name() {
        "lock" => "That of COMMAND, if it ran to its end under the lock. Otherwise:",
        _ => "All subcommands share these codes. Each uses those that apply to it.",
    };
    page.control("SH", ["EXIT STATUS"])
        .text([roman(introduction)]);
    for (code, meaning) in CODES {
        item(page, &code.to_string(), meaning);
    }
}

fn see_also(page: &mut Roff, program: &Command, command: &Command) {
    let others: Vec<_> = std::iter::once(program)
        .chain(program.get_subcommands())
        .filter(|other| name(other) != name(command))
        .map(|other| format!("{}(1)", name(other)))
        .collect();
    page.control("SH", ["SEE ALSO"])
        .text([roman(others.join(", "))]);
}
