//! Rejects common mistakes in the arguments of `lock` and `once`, before they connect.
//!
//! Handles: *a line that the parser accepts, but reads differently from its author.* An unset
//! variable shifts the words, or a mistyped flag becomes the command. Such a line locks the wrong
//! key, uses up a run, or records a success for work that was not done. So the command must come
//! right after `--`. The parser takes it without that too, so that the refusal can name the slip.
//!
//! No rule looks at the file system. A dead mount would hang it, and a missing program is no slip:
//! it may appear during the wait.
//!
//! No refusal quotes a word of the command. The shell has expanded it, so it may be a password.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgMatches, Command};
use strsim::damerau_levenshtein;

/// The maximum number of typing errors in a flag for which the right one is suggested.
const TYPOS_MAX: usize = 2;

const KEY_WITH_DASH: &str = "for a key that begins with a dash, write `-- KEY -- COMMAND`";

/// Returns the refusal of `words`, which `definition` has parsed into `matches`.
pub(super) fn refusal(
    definition: &Command,
    words: &[OsString],
    matches: &ArgMatches,
) -> Option<String> {
    let (name, matches) = matches
        .subcommand()
        .filter(|(name, _)| runs_command(name))?;
    let subcommand = definition.find_subcommand(name)?;
    let length = matches.get_raw("command").map_or(0, |words| words.len());
    if length == 0 && !matches.contains_id("line") {
        return None;
    }
    let words = arguments(words);
    let (own, command) = words.split_at(words.len() - length);
    let until_program = &words[..words.len().min(own.len() + 1)];
    if let Some(refusal) = value_of_switch(subcommand, until_program) {
        return Some(refusal);
    }
    let (first, key) = (command.first()?, matches.get_one::<String>("key")?);
    let is_separated = own.last().is_some_and(|word| word == "--");
    let is_key_separated = !is_separated && own.iter().any(|word| word == "--");
    // No program begins with a dash, so `-- -k -- COMMAND` does not come from an unset variable.
    if is_key_separated && key.starts_with('-') {
        return match command {
            [separator, program, ..] if separator == "--" => {
                advice_for_program(subcommand, program, true)
            }
            _ => Some(KEY_WITH_DASH.to_owned()),
        };
    }
    if is_key_separated {
        let refusal = "no key stands before `--`, so the program was read as the key. Is a \
                       variable unset? Write `KEY -- COMMAND`";
        return Some(refusal.to_owned());
    }
    advice_for_program(subcommand, first, is_separated).or_else(|| {
        (!is_separated).then(|| {
            format!("the command must follow `--`: write `ticketing {name} [FLAGS] KEY -- COMMAND`")
        })
    })
}

/// Returns a sentence to add to the parser's `error`, if it has taken a key for a flag.
pub(super) fn key_with_dash(words: &[OsString], error: &clap::Error) -> Option<&'static str> {
    let flag = error.get(ContextKind::InvalidArg)?.to_string();
    let is_short_flag = error.kind() == ErrorKind::UnknownArgument && !flag.starts_with("--");
    (is_short_flag && runs_command(arguments(words).first()?)).then_some(KEY_WITH_DASH)
}

/// Returns the refusal of a `-h` that was meant for the command, as in `-c pg_dump -h db`. The help
/// would take the place of the command's output, with exit code 0.
pub(super) fn misplaced_help(words: &[OsString]) -> Option<String> {
    let words = arguments(words);
    let (name, words) = words.split_first().filter(|(name, _)| runs_command(name))?;
    let has_letter = |word: &str, letter| {
        word.starts_with('-') && !word.starts_with("--") && word.contains(letter)
    };
    let is_help = |word: &String| word == "--help" || has_letter(word, 'h');
    let (before, [help, after @ ..]) = words.split_at(words.iter().position(is_help)?) else {
        return None;
    };
    let is_line = |word: &String| word.starts_with("--command") || has_letter(word, 'c');
    let is_inside = !before.is_empty() && !after.is_empty();
    (help != "--help" && (is_inside || before.iter().any(is_line))).then(|| {
        format!(
            "\"-h\" was read as a request for ticketing's help. If it belongs to the command, put \
             the whole command after `--`, or in quotes after -c. For the help, run `ticketing \
             {name} -h`"
        )
    })
}

fn runs_command(subcommand: &str) -> bool {
    cfg!(target_os = "linux") && matches!(subcommand, "lock" | "once")
}

/// Returns the words after the program's name.
fn arguments(words: &[OsString]) -> Vec<String> {
    let words = words.iter().skip(1);
    words.map(|it| it.to_string_lossy().into_owned()).collect()
}

/// Refuses `true` or `false` after a flag that takes no value. It would be the key or the command.
fn value_of_switch(subcommand: &Command, words: &[String]) -> Option<String> {
    let is_switch = |word: &str| {
        subcommand.get_arguments().any(|flag| {
            let long = flag.get_long().map(|name| format!("--{name}"));
            let short = flag.get_short().map(|letter| format!("-{letter}"));
            !flag.get_action().takes_values() && long.iter().chain(&short).any(|it| it == word)
        })
    };
    words.windows(2).find_map(|pair| {
        let (switch, value) = (&pair[0], &pair[1]);
        let advice = match value.as_str() {
            "true" => format!("Write only {switch}"),
            "false" if switch == "--renew" => {
                "The lease is always renewed, and --max-hold limits the command. Leave out both \
                 --renew and false"
                    .to_owned()
            }
            "false" => format!("Leave out both {switch} and false"),
            _ => return None,
        };
        is_switch(switch).then(|| {
            format!(
                "{value:?} was read as the key or the command, because {switch} takes no value. \
                 {advice}, and put the command after `--`"
            )
        })
    })
}

/// Returns the fault and what to write instead, if `word` does not look like a program.
fn advice_for_program(subcommand: &Command, word: &str, is_separated: bool) -> Option<String> {
    let advice = if word.trim().is_empty() {
        "is blank. Remove it: it may be an unset variable, or a space after a backslash"
    } else if word.starts_with(is_dash) && !is_separated {
        &format!("begins with a dash. {}", advice_for_flag(subcommand, word))
    } else if word.starts_with(is_dash) {
        "begins with a dash. Write the flags and the key, then one `--`, and then the command. If \
         it is a path, begin it with ./"
    } else if is_assignment(word) {
        "looks like NAME=value. To set a variable, write `-- env NAME=value COMMAND`, or pass a \
         shell line with -c. If it is a path, begin it with ./"
    } else {
        return None;
    };
    Some(format!("the word that was read as the command {advice}"))
}

/// Returns what to write in place of a `word` that begins with a dash.
fn advice_for_flag(subcommand: &Command, word: &str) -> String {
    let typed = word.trim_start_matches(is_dash);
    let typed = typed.split_once('=').map_or(typed, |(name, _)| name);
    let hyphens = match word.contains(|it| is_dash(it) && it != '-') {
        true => ", with plain hyphens",
        false => "",
    };
    if typed.is_empty() {
        return format!("Write `--`{hyphens}");
    }
    let names = subcommand.get_arguments().filter_map(Arg::get_long);
    let nearest = names
        .map(|name| (damerau_levenshtein(typed, name), name))
        .min();
    match nearest.filter(|(typos, _)| *typos <= TYPOS_MAX && 2 * typos < typed.len()) {
        Some((_, name)) => format!("If it is a flag, write --{name}{hyphens}"),
        None => format!(
            "Write one of the flags in `ticketing {} --help`{hyphens}, or `--` and the command",
            subcommand.get_name()
        ),
    }
}

/// Returns true for `NAME=value`.
fn is_assignment(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| {
        name.starts_with(|it: char| !it.is_ascii_digit())
            && (name.chars()).all(|it| it.is_ascii_alphanumeric() || it == '_')
    })
}

/// Returns true for a hyphen, and for what editors and web pages replace hyphens with.
fn is_dash(character: char) -> bool {
    matches!(
        character,
        '-' | '\u{ad}' | '\u{2010}'..='\u{2015}' | '\u{2043}' | '\u{2212}' | '\u{2e3a}'..='\u{2e3b}'
            | '\u{fe58}' | '\u{fe63}' | '\u{ff0d}'
    )
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use self::Verdict::{Help, Refused, Runs};
    use super::*;
    use crate::cli::command_line::definition;

    /// The expected result for a line, with a part of the message.
    #[derive(Debug)]
    enum Verdict {
        Runs,
        Help,
        Refused(&'static str),
    }

    /// The words are separated by single spaces, so two spaces enclose an empty word.
    #[rustfmt::skip]
    const EXAMPLES: &[(&str, Verdict)] = &[
        // A command without `--`.
        ("lock k ./a.sh", Refused("write `ticketing lock [FLAGS] KEY -- COMMAND`")),
        ("lock k -q sh -c a;b --wait=5", Refused("must follow `--`")),
        ("lock k git log -- file", Refused("must follow `--`")),
        ("lock k ./a.sh -h db", Refused("must follow `--`")),
        ("lock k -- git log -- file", Runs),
        ("lock k -- ./a.sh --renew true -h", Runs),
        // A first word that cannot be a program.
        ("once --per 1d k --forgett", Refused("read as the command begins with a dash")),
        ("once --per 1d k --forgett", Refused("write --forget")),
        ("lock k --wiat=5 ./a.sh", Refused("write --wait")),
        ("lock k -q --frobnicate -- ./a.sh", Refused("`ticketing lock --help`")),
        ("lock k -cat", Refused("begins with a dash")),
        ("lock k \u{2013}wait 5 ./a.sh", Refused("write --wait, with plain hyphens")),
        ("lock k \u{2212}\u{2212}renew ./a.sh", Refused("write --renew, with plain hyphens")),
        ("lock k \u{2014} ./a.sh", Refused("Write `--`, with plain hyphens")),
        ("lock k - ./a.sh", Refused("Write `--`")),
        ("lock k -- --renew ./a.sh", Refused("then one `--`")),
        ("lock k -- -- ./a.sh", Refused("then one `--`")),
        ("lock k --  ./a.sh", Refused("unset variable")),
        ("lock k \u{a0}\r ./a.sh", Refused("a space after a backslash")),
        ("lock k -- TZ=Europe/Berlin ./a.sh", Refused("env NAME=value")),
        ("lock k _a1= ./a.sh", Refused("looks like NAME=value")),
        ("lock k -- ./-x", Runs),
        ("lock k -- ./day=1/a.sh", Runs),
        ("lock k -- 1=a", Runs),
        ("lock k -c A=1", Runs),
        ("lock k --command=--forgett", Runs),
        // A value for a switch.
        ("once --per 1d k --retry-failed true ./a.sh", Refused("Write only --retry-failed")),
        ("once --per 1d k --retry-failed true -- ./a.sh", Refused("Write only --retry-failed")),
        ("once --per 1d k --retry-failed true --remember=2d ./a.sh", Refused("Write only")),
        ("lock k --renew false --wait 5 ./a.sh", Refused("always renewed, and --max-hold limits")),
        ("lock k --shared false --wait 5 ./a.sh", Refused("Leave out both --shared and false")),
        ("lock k -q true -c ./a.sh", Refused("because -q takes no value")),
        ("lock k --follow true -- ./a.sh", Refused("Write only --follow")),
        ("lock k --renew true -n lib", Refused("Write only --renew")),
        ("lock k --renew true -qc ./a.sh", Refused("Write only --renew")),
        ("lock k --renew true \u{2013}wait 5 ./a.sh", Refused("Write only --renew")),
        ("lock --renew true --wait 5 k -c ./a.sh", Refused("Write only --renew")),
        ("lock --renew true --wait 5 k -- ./a.sh", Refused("Write only --renew")),
        ("lock --renew true sync -- ./a.sh", Refused("Write only --renew")),
        ("lock --renew true -- ./a.sh", Refused("Write only --renew")),
        ("lock --renew true -c ./a.sh", Refused("Write only --renew")),
        ("lock k --renew -- true -n lib", Runs),
        ("lock k --renew -c true", Runs),
        ("lock true --renew -- false", Runs),
        ("lock k --label true -- ./a.sh", Runs),
        ("once --per 1d --forget true", Runs),
        ("acquire --shared true --wait 5", Runs),
        // The command's -h.
        ("once --per 1d k -c pg_dump -h db shop", Refused("\"-h\" was read as a request")),
        ("once --per 1d -c pg_dump -h db k", Refused("in quotes after -c")),
        ("lock k -c du -h -s /data", Refused("\"-h\"")),
        ("lock k -c df -h", Refused("\"-h\"")),
        ("lock k -qh db", Refused("\"-h\"")),
        ("lock k --wait 5 -h", Help),
        ("lock -h k -- ./a.sh", Help),
        ("lock k -c job --help ./a.sh", Help),
        ("acquire k -h x", Help),
        // An unset key.
        ("once --per 1d -- bash ./a.sh", Refused("so the program was read as the key")),
        ("once --per 1d -- bash -c ./a.sh", Refused("Is a variable unset?")),
        ("once --id k -- bash ./a.sh", Refused("Write `KEY -- COMMAND`")),
        ("lock -q -- bash ./a.sh", Refused("no key stands before `--`")),
        ("lock -- k -- ./a.sh", Refused("no key stands before `--`")),
        ("lock sync -- ./a.sh", Runs),
        // A key with a dash.
        ("lock -q -- -100123 -- ./a.sh -- file", Runs),
        ("lock -- -k ./a.sh", Refused("write `-- KEY -- COMMAND`")),
        ("lock -- -k --", Refused("write `-- KEY -- COMMAND`")),
        ("lock -- -k -- -- ./a.sh", Refused("begins with a dash")),
        ("lock -c ./a.sh -- -k", Runs),
        ("once --id 1 --forget -- -k", Runs),
        ("acquire -- sync", Runs),
    ];

    #[test]
    fn every_example_gets_its_verdict() {
        let mut definition = definition();
        for (line, verdict) in EXAMPLES {
            let words = ["ticketing"].into_iter().chain(line.split(' '));
            let words = Vec::from_iter(words.map(OsString::from));
            let parsed = definition.try_get_matches_from_mut(&words);
            let refusal = match &parsed {
                Ok(matches) => refusal(&definition, &words, matches),
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}: {error}");
                    misplaced_help(&words)
                }
            };
            let holds = match (verdict, &refusal) {
                (Runs, None) => parsed.is_ok(),
                (Help, None) => parsed.is_err(),
                (Refused(part), Some(message)) => message.contains(part),
                _ => false,
            };
            assert!(holds, "{line}: not {verdict:?}: {refusal:?}");
        }
    }
}
