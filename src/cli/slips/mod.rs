//! Finds slips in the arguments of `lock`, `once` and `acquire`, before they connect.
//!
//! Handles: *a line that the parser accepts, but reads differently from its author.* An unset
//! variable shifts the words, or a mistyped flag becomes the command. Such a line locks the wrong
//! key, uses up a run, or records a success for work that was not done.
//!
//! Handles: *a name with a variable that nothing has expanded.* Two releases then share one id, and
//! two hosts one holder. Such a name is never refused or repaired: it is a working lock, on which
//! old and new hosts must agree.
//!
//! A line that works must keep working. So only what no correct line can mean is refused, and a
//! rule that cannot be sure gives a warning, which `--quiet` hides. A missing program is no slip:
//! it may appear during the wait. The text of `-c` is never examined. A rule whose question the
//! file system does not answer finds nothing.

pub(super) mod host;
pub(super) mod lookup;
mod reading;

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command};
use strsim::damerau_levenshtein;

use self::host::{Answer, Host};
use self::reading::{Operand, Reading, is_own_flag};

/// The flags whose value is a name on which all callers must agree.
const NAME_FLAGS: [&str; 3] = ["also", "id", "holder"];

/// The maximum number of typing errors in a flag for which the right one is suggested.
const TYPOS_MAX: usize = 2;

/// The messages about one line.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    pub(super) warnings: Vec<String>,
    pub(super) refusal: Option<String>,
}

/// Examines the `words` of a command line that `definition` has parsed.
pub(super) fn examine(definition: &Command, words: &[OsString], host: &impl Host) -> Findings {
    let Some((subcommand, line)) = read(definition, words) else {
        return Findings::default();
    };
    // The name may be wrong, but these are the commands that clean up after it.
    let Some(key) = line
        .key
        .filter(|_| !line.has("show") && !line.has("forget"))
    else {
        return Findings::default();
    };
    let refusal = line.program.and_then(|program| {
        value_of_switch(subcommand, key, program, host)
            .or_else(|| impossible_program(subcommand, key.word, program, host))
    });
    let mut warnings = Vec::new();
    if !line.has("quiet") {
        warnings = unexpanded_names(&line, key.word);
        if refusal.is_none() {
            warnings.extend(doubtful_key(&line, key, host));
            warnings.extend(line.program.and_then(doubtful_program));
        }
    }
    Findings { warnings, refusal }
}

/// Returns the refusal of a `-h` that was meant for the command, as in `-c pg_dump -h db`. The help
/// would take the place of the command's output, with exit code 0.
pub(super) fn misplaced_help(definition: &Command, words: &[OsString]) -> Option<String> {
    let (subcommand, line) = read(definition, words)?;
    let position = line.flags.iter().position(|flag| flag.name == "help")?;
    let (before, help) = (&line.flags[..position], &line.flags[position]);
    let follows_line = before.iter().any(|flag| flag.name == "command");
    if !help.is_short || !(help.follows_key || follows_line) || subcommand.get_name() == "acquire" {
        return None;
    }
    let program = line.program.filter(|program| !program.is_escaped)?;
    let mut command = [program.word]
        .into_iter()
        .chain(program.rest.iter().map(OsString::as_os_str));
    command.any(|word| !is_flag(word)).then(|| {
        "\"-h\" was read as a request for ticketing's help, but more words follow it. If it \
         belongs to the command, put the whole command after `--`, or in quotes after -c"
            .to_owned()
    })
}

/// Returns the warning for a host that skips a run, and could not have taken it over.
pub(super) fn skipped_program(program: &OsStr, host: &impl Host) -> Option<String> {
    (host.has_program(program) == Answer::No).then(|| {
        format!(
            "this host could not have run it: {program:?} was read as the command, and is not an \
             executable program here. Install it, correct its path, or pass a shell line with -c"
        )
    })
}

/// Reads the line, if its subcommand acquires a key.
fn read<'a>(definition: &'a Command, words: &'a [OsString]) -> Option<(&'a Command, Reading<'a>)> {
    let [_, name, arguments @ ..] = words else {
        return None;
    };
    let acquires =
        name == "acquire" || cfg!(target_os = "linux") && (name == "lock" || name == "once");
    let subcommand = definition.find_subcommand(name).filter(|_| acquires)?;
    Some((subcommand, Reading::new(subcommand, arguments)))
}

/// Refuses `true` or `false` between a switch and `--` or one of our flags, where it was meant as
/// a value.
fn value_of_switch(
    subcommand: &Command,
    key: Operand<'_>,
    program: Operand<'_>,
    host: &impl Host,
) -> Option<String> {
    let is_ours = |word: &OsString| word == "--" || is_own_flag(subcommand, word);
    let precedes_ours = |operand: Operand<'_>| operand.rest.first().is_some_and(is_ours);
    // A lock may be called `true`. That is ruled out only if the real key has become the command.
    let is_key_displaced = || !program.is_escaped && host.has_program(program.word) == Answer::No;
    let of_key = boolean(key, "key").filter(|_| precedes_ours(key) && is_key_displaced());
    of_key.or_else(|| boolean(program, "command").filter(|_| precedes_ours(program)))
}

/// Warns of `true` or `false` between a switch and a flag that is not ours. It may stand in for a
/// tool, as after `make LDCONFIG=true`, and be followed by that tool's flags.
fn doubtful_program(program: Operand<'_>) -> Option<String> {
    let message = boolean(program, "command")
        .filter(|_| program.rest.first().is_some_and(|it| is_flag(it)))?;
    Some(format!(
        "{message}. If it is the command, put `--` before it to end this warning"
    ))
}

/// Returns the message about `operand`, if it is `true` or `false` and follows a switch.
fn boolean(operand: Operand<'_>, role: &str) -> Option<String> {
    let (word, switch) = (operand.word, operand.switch?.display());
    let advice = match word.to_str()? {
        "true" => format!("Write only {switch}"),
        "false" => format!("Leave out both {switch} and false"),
        _ => return None,
    };
    Some(format!(
        "{word:?} was read as the {role}, because {switch} takes no value. {advice}"
    ))
}

/// Refuses a first word that is no program, and does not look as if it could become one.
fn impossible_program(
    subcommand: &Command,
    key: &OsStr,
    program: Operand<'_>,
    host: &impl Host,
) -> Option<String> {
    let word = program.word.to_string_lossy();
    let advice = if word.trim().is_empty() {
        "Remove it: it may be an unset variable, or a space after a backslash".to_owned()
    } else if word.starts_with(is_dash) {
        advice_for_flag(subcommand, &word, program.is_escaped)
    } else if is_assignment(&word, host) {
        "To set a variable, write `-- env NAME=value COMMAND`, or pass a shell line with -c"
            .to_owned()
    } else {
        return None;
    };
    (host.has_program(program.word) == Answer::No).then(|| {
        format!(
            "{:?} was read as the command to run under the key {key:?}, but there is no such \
             program. {advice}",
            program.word
        )
    })
}

/// Returns what to write in place of a `word` that begins with a dash.
fn advice_for_flag(subcommand: &Command, word: &str, is_escaped: bool) -> String {
    if is_escaped {
        return "Write the flags and the key, then one `--`, and then the command".to_owned();
    }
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

/// Returns true for `NAME=value`, unless it may be a path in a directory such as `day=1`.
fn is_assignment(word: &str, host: &impl Host) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|it: char| !it.is_ascii_digit())
            && name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    word.split_once('=').is_some_and(|(name, _)| is_name(name))
        && word
            .split_once('/')
            .is_none_or(|(first, _)| host.has_directory(first.as_ref()) == Answer::No)
}

/// Warns of a key that was probably meant as something else.
fn doubtful_key(line: &Reading<'_>, key: Operand<'_>, host: &impl Host) -> Option<String> {
    if key.is_escaped && line.program.is_some() && host.has_program(key.word) == Answer::Yes {
        return Some(format!(
            "{:?} is a program, but was read as the key, because none stands before `--`. Is a \
             variable unset? Write `KEY -- COMMAND`",
            key.word
        ));
    }
    // Not for `acquire`: the parser refuses `--shared true KEY`, so a `true` that gets here is the
    // only operand. With `lock` and `once`, the intended key may have been read as the command.
    boolean(key, "key").filter(|_| line.program.is_some() || line.has("command"))
}

/// Warns of each key, id or holder that looks unexpanded.
fn unexpanded_names(line: &Reading<'_>, key: &OsStr) -> Vec<String> {
    let flags = line.flags.iter().filter(|it| NAME_FLAGS.contains(&it.name));
    let values = flags.filter_map(|it| unexpanded(&format!("--{}", it.name), it.value.as_ref()?));
    let key = unexpanded("the key", &key.to_string_lossy());
    key.into_iter().chain(values).collect()
}

fn unexpanded(what: &str, name: &str) -> Option<String> {
    let is_quote = |it| matches!(it, '"' | '\'' | '\u{2018}'..='\u{201f}');
    // `"public"."users"` begins and ends with a quote, but is not enclosed.
    let is_quoted = (name.strip_prefix(is_quote)).is_some_and(|rest| rest.ends_with(is_quote))
        && !name.trim_matches(is_quote).contains('"');
    let mut parts = name.split(|it: char| !it.is_alphanumeric() && it != '$');
    let is_variable = |part: &str| {
        (part.strip_prefix('$')).is_some_and(|rest| rest.starts_with(char::is_alphabetic))
    };
    let fault = if ["${", "$(", "{{"].iter().any(|it| name.contains(it)) || parts.any(is_variable) {
        "has a variable that was not expanded, so that text itself is the name. Write the value, \
         or define the variable where it is expanded"
    } else if is_quoted {
        "is in quotes, which were read as part of the name. Write it without them on all hosts"
    } else {
        return None;
    };
    Some(format!("{what} {name:?} {fault}"))
}

/// Returns true for a flag, `--`, or a mistyped form of either.
fn is_flag(word: &OsStr) -> bool {
    word != "-" && word.to_string_lossy().starts_with(is_dash)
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
    use clap::error::ErrorKind;

    use self::Verdict::{Help, Refused, Silent, SkipWarns, Warns};
    use super::*;
    use crate::cli::command_line::definition;

    /// The expected result for a line, with a part of the message.
    #[derive(Debug)]
    enum Verdict {
        Silent,
        Help,
        Warns(&'static str),
        /// It is silent, unless the run is skipped.
        SkipWarns(&'static str),
        Refused(&'static str),
    }

    /// The words are separated by single spaces, so two spaces enclose an empty word.
    #[rustfmt::skip]
    const EXAMPLES: &[(&str, Verdict)] = &[
        // A first word that cannot be a program.
        ("once --id 1 k --forgett", Refused("\"--forgett\" was read as the command")),
        ("once --id 1 k --forgett", Refused("write --forget")),
        ("lock k --wiat=5 ./a.sh", Refused("write --wait")),
        ("lock k -q --frobnicate ./a.sh", Refused("`ticketing lock --help`")),
        ("lock k -cat", Refused("\"-cat\" was read as the command")),
        ("lock k \u{2013}wait 5 ./a.sh", Refused("write --wait, with plain hyphens")),
        ("lock k \u{2212}\u{2212}renew ./a.sh", Refused("write --renew, with plain hyphens")),
        ("lock k \u{2014} ./a.sh", Refused("Write `--`, with plain hyphens")),
        ("lock k - ./a.sh", Refused("Write `--`")),
        ("lock k -- --renew ./a.sh", Refused("then one `--`")),
        ("lock -- k -- ./a.sh", Refused("then one `--`")),
        ("once --per 1d -- bash -c ./a.sh", Refused("under the key \"bash\"")),
        ("lock k --  ./a.sh", Refused("unset variable")),
        ("lock k \u{a0}\r ./a.sh", Refused("a space after a backslash")),
        ("lock k -- TZ=Europe/Berlin ./a.sh", Refused("env NAME=value")),
        ("lock k _a1= ./a.sh", Refused("\"_a1=\" was read as the command")),
        ("lock k -- -x", Silent),
        ("lock k -x", Silent),
        ("lock k -- day=1/a.sh", Silent),
        ("lock k -- day=1/later.sh", Silent),
        ("lock k -- ./day=2/later.sh", Silent),
        ("lock k -- 1=a", Silent),
        ("lock k -- ./missing.sh", Silent),
        ("lock k -c A=1", Silent),
        ("lock k --command=--forgett", Silent),
        // A value for a switch.
        ("once --id 1 k --retry-failed true -- ./a.sh", Refused("Write only --retry-failed")),
        ("lock k --renew false --wait 5 ./a.sh", Refused("Leave out both --renew and false")),
        ("lock k -q true -c ./a.sh", Refused("\"true\" was read as the command, because -q")),
        ("lock --renew true --wait 5 k -c ./a.sh", Refused("\"true\" was read as the key")),
        ("lock --renew true --wait 5 k -- ./a.sh", Refused("\"true\" was read as the key")),
        ("lock --renew true --wait 5 ./a.sh -- x", Warns("\"true\" was read as the key")),
        ("lock --renew true sync -- ./a.sh", Warns("\"true\" was read as the key")),
        ("lock --renew true -- ./a.sh", Warns("\"true\" was read as the key")),
        ("lock --renew true -c ./a.sh", Warns("\"true\" was read as the key")),
        ("lock --renew true --wait 5 ./a.sh", Warns("\"true\" was read as the key")),
        ("lock k --renew true -n lib", Warns("put `--` before it")),
        ("lock k --renew false --verbose -- x", Warns("\"false\" was read as the command")),
        ("lock k --renew true -cf a.tar", Warns("put `--` before it")),
        ("lock k --renew true \u{2013}wait 5 ./a.sh", Warns("Write only --renew")),
        ("lock k --renew true --id 1", Warns("put `--` before it")),
        ("once --per 1d k --retry-failed true --remember=2d ./a.sh", Refused("Write only")),
        ("lock k --renew true -qc ./a.sh", Refused("Write only --renew")),
        ("lock --renew true -n lib", Refused("under the key \"true\"")),
        ("lock k --renew -- true -n lib", Silent),
        ("lock k -q true -n lib", Silent),
        ("lock k --renew true", Silent),
        ("lock k --renew true ./a.sh", Silent),
        ("lock k --renew -- true -- x", Silent),
        ("lock k --follow true -- ./a.sh", Refused("Write only --follow")),
        ("lock k --label true -- ./a.sh", Silent),
        ("lock k --wait 5 true -- x", Silent),
        ("lock k ./a.sh --renew true -- x", Silent),
        ("acquire --shared true --wait 5", Silent),
        // The command's -h.
        ("once --per 1d k -c pg_dump -h db shop", Refused("\"-h\" was read as a request")),
        ("once --per 1d -c pg_dump -h db k", Refused("in quotes after -c")),
        ("lock k -c du -h -s /data", Refused("\"-h\"")),
        ("lock k -qh db", Refused("\"-h\"")),
        ("lock k -h", Help),
        ("lock -h k ./a.sh", Help),
        ("lock k -h --wait 5", Help),
        ("lock k -h -- ./a.sh", Help),
        ("lock k --help ./a.sh", Help),
        ("acquire k -h x", Help),
        ("lock k ./a.sh -h db -- x", Silent),
        // A program in place of the key.
        ("once --per 1d -- bash ./a.sh", Warns("\"bash\" is a program, but was read as the key")),
        ("once --id k -- bash ./a.sh", Warns("Write `KEY -- COMMAND`")),
        ("lock -q -- bash ./a.sh", Silent),
        ("lock -- k ./a.sh", Silent),
        ("lock -- -k ./a.sh", Silent),
        ("lock sync -- ./a.sh", Silent),
        ("lock bash ./a.sh", Silent),
        ("lock -c ./a.sh -- sync", Silent),
        ("acquire -- sync", Silent),
        ("once --id 1 --forget -- bash", Silent),
        // A host that skips.
        ("once --id 1 k -- ./missing.sh", SkipWarns("\"./missing.sh\" was read as the command")),
        ("once --id 1 k -- ./a.sh", Silent),
        ("once --id 1 k -c ./missing.sh", Silent),
        // A file system that does not answer.
        ("once --id 1 k -- dead/a.sh", Silent),
        ("lock -- dead ./a.sh", Silent),
        ("lock k -- -dead", Silent),
        ("lock k -- dead=1/a.sh", Silent),
        ("lock --renew true --wait 5 dead -c ./a.sh", Warns("\"true\" was read as the key")),
        // Names.
        ("once --id $(RELEASE) k ./a.sh", Warns("--id \"$(RELEASE)\" has a variable")),
        ("once k --id=v${N} -c ./a.sh", Warns("--id \"v${N}\"")),
        ("acquire --holder $(POD_NAME) k", Warns("--holder \"$(POD_NAME)\"")),
        ("acquire {{.Values.key}}", Warns("the key \"{{.Values.key}}\"")),
        ("lock $KEY ./a.sh", Warns("the key \"$KEY\"")),
        ("lock db_$env ./a.sh", Warns("the key")),
        ("lock k --also a --also b/$B ./a.sh", Warns("--also \"b/$B\"")),
        ("lock \"k\" ./a.sh", Warns("is in quotes")),
        ("lock 'k' ./a.sh", Warns("is in quotes")),
        ("lock \u{201c}k\u{201d} ./a.sh", Warns("is in quotes")),
        ("lock \u{2018}k\u{2019} ./a.sh", Warns("is in quotes")),
        ("lock \"public\".\"users\" ./a.sh", Silent),
        ("lock $KEY --quiet ./a.sh", Silent),
        ("lock $KEY ./a.sh --quiet", Warns("the key")),
        ("lock {user}:42 --also Outer$Inner --also Outer$$Proxy ./a.sh", Silent),
        ("lock HOST$ --also o'brien --also 'tis --also ' --also $5 ./a.sh", Silent),
        ("lock k --label $USER ./a.sh $HOME --id ${X}", Silent),
        ("once --id $(RELEASE) --show $KEY", Silent),
        ("once --id $(RELEASE) $KEY --forget", Silent),
        ("release --holder $(POD_NAME) $KEY", Silent),
        ("renew --holder $(POD_NAME) $KEY", Silent),
        ("inspect $KEY", Silent),
    ];

    /// It gives no answer about a name that contains `dead`.
    struct ExampleHost;

    impl Host for ExampleHost {
        fn has_program(&self, word: &OsStr) -> Answer {
            let programs = [
                "bash",
                "sync",
                "true",
                "false",
                "./a.sh",
                "-x",
                "day=1/a.sh",
            ];
            answer(word, &programs)
        }

        fn has_directory(&self, path: &OsStr) -> Answer {
            answer(path, &["day=1"])
        }
    }

    fn answer(name: &OsStr, existing: &[&str]) -> Answer {
        match &*name.to_string_lossy() {
            name if name.contains("dead") => Answer::Unknown,
            name if existing.contains(&name) => Answer::Yes,
            _ => Answer::No,
        }
    }

    fn words_of(line: &str) -> Vec<OsString> {
        let words = ["ticketing"].into_iter().chain(line.split(' '));
        words.map(OsString::from).collect()
    }

    #[test]
    fn every_example_gets_its_verdict() {
        let mut definition = definition();
        for (line, verdict) in EXAMPLES {
            let words = words_of(line);
            let parsed = definition.try_get_matches_from_mut(&words);
            let is_help = parsed.is_err();
            let Findings { warnings, refusal } = match parsed {
                Ok(_) => examine(&definition, &words, &ExampleHost),
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}: {error}");
                    Findings {
                        warnings: Vec::new(),
                        refusal: misplaced_help(&definition, &words),
                    }
                }
            };
            let program = read(&definition, &words).and_then(|(_, reading)| reading.program);
            let skip = (program.filter(|_| line.starts_with("once ")))
                .and_then(|program| skipped_program(program.word, &ExampleHost));
            let holds = match (verdict, &warnings[..], &refusal, &skip) {
                (Silent, [], None, None) => !is_help,
                (Help, [], None, _) => is_help,
                (Warns(part), [message], None, None)
                | (SkipWarns(part), [], None, Some(message))
                | (Refused(part), [], Some(message), _) => message.contains(part),
                _ => false,
            };
            assert!(
                holds,
                "{line}: not {verdict:?}: {warnings:?} {refusal:?} {skip:?}"
            );
        }
    }

    #[test]
    fn the_reading_agrees_with_the_parser_on_all_short_lines() {
        const WORDS: [&str; 11] = [
            "k",
            "--",
            "-",
            "-q",
            "-c",
            "-qc",
            "-cat",
            "--renew",
            "--label",
            "--skip-code=1",
            "--x",
        ];
        let mut definition = definition();
        let (mut lines, mut compared) = (vec!["lock".to_owned()], 0);
        for _ in 0..4 {
            let longer = lines
                .iter()
                .flat_map(|it| WORDS.map(|word| format!("{it} {word}")));
            lines = longer.collect();
            for line in &lines {
                let words = words_of(line);
                let Ok(matches) = definition.try_get_matches_from_mut(&words) else {
                    continue;
                };
                let (_, matches) = matches.subcommand().unwrap();
                let first = |id| matches.get_raw(id).and_then(|mut values| values.next());
                let (_, reading) = read(&definition, &words).unwrap();
                assert_eq!(reading.key.map(|it| it.word), first("key"), "{line}");
                assert_eq!(
                    reading.program.map(|it| it.word),
                    first("command"),
                    "{line}"
                );
                assert_eq!(reading.has("quiet"), matches.get_flag("quiet"), "{line}");
                compared += 1;
            }
        }
        assert!(compared > 1000, "only {compared} lines were valid");
    }
}
