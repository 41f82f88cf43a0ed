//! Splits the arguments of `lock`, `once` or `acquire` as the parser does.
//!
//! The parser's own result is not enough: it does not record where `--` stood, and there is none
//! after `-h`. A test compares the two on all short lines.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command};

/// The roles of a line's words.
#[derive(Default)]
pub(super) struct Reading<'a> {
    pub(super) flags: Vec<Flag<'a>>,
    pub(super) key: Option<Operand<'a>>,
    /// The command's first word.
    pub(super) program: Option<Operand<'a>>,
}

/// One of our own flags.
pub(super) struct Flag<'a> {
    /// The long name, also if an alias or a letter was written.
    pub(super) name: &'a str,
    pub(super) is_short: bool,
    pub(super) follows_key: bool,
    pub(super) value: Option<String>,
}

/// A word that is neither a flag nor a flag's value.
#[derive(Clone, Copy)]
pub(super) struct Operand<'a> {
    pub(super) word: &'a OsStr,
    /// The word before it, if that is a flag which takes no value.
    pub(super) switch: Option<&'a OsStr>,
    /// True if `--` has ended the flags before it.
    pub(super) is_escaped: bool,
    /// All words after it.
    pub(super) rest: &'a [OsString],
}

impl<'a> Reading<'a> {
    /// Reads the words after the subcommand's name. `subcommand` must be built, to have `-h`.
    pub(super) fn new(subcommand: &'a Command, mut words: &'a [OsString]) -> Self {
        let mut reading = Self::default();
        let (mut is_escaped, mut last_switch) = (false, None);
        while let [word, rest @ ..] = words
            && reading.program.is_none()
        {
            words = rest;
            let switch = last_switch.take();
            let text = word.to_string_lossy();
            if !is_escaped && text == "--" {
                is_escaped = true;
            } else if !is_escaped
                && let Some(flags) = flags_in(subcommand, &text, reading.key.is_some())
            {
                for (flag, mut value) in flags {
                    let takes_value = flag.get_action().takes_values();
                    last_switch = (!takes_value).then_some(word.as_os_str());
                    if takes_value
                        && value.is_none()
                        && let Some(next) = words.split_off_first()
                    {
                        value = Some(next.to_string_lossy().into_owned());
                    }
                    reading.flags.push(Flag {
                        name: flag.get_long().unwrap_or_default(),
                        is_short: !text.starts_with("--"),
                        follows_key: reading.key.is_some(),
                        value,
                    });
                }
            } else {
                let role = match reading.key {
                    None => &mut reading.key,
                    Some(_) => &mut reading.program,
                };
                *role = Some(Operand {
                    word,
                    switch,
                    is_escaped,
                    rest,
                });
            }
        }
        reading
    }

    /// Returns true if the flag with this long name is given.
    pub(super) fn has(&self, name: &str) -> bool {
        self.flags.iter().any(|flag| flag.name == name)
    }
}

/// Returns true if the parser would take `word`, after the key, for flags of `subcommand`.
pub(super) fn is_own_flag(subcommand: &Command, word: &OsStr) -> bool {
    flags_in(subcommand, &word.to_string_lossy(), true).is_some()
}

/// Returns the flags that make up `word`, each with the value that is attached to it.
fn flags_in<'a>(
    subcommand: &'a Command,
    word: &str,
    follows_key: bool,
) -> Option<Vec<(&'a Arg, Option<String>)>> {
    if let Some(long) = word.strip_prefix("--") {
        let (name, value) = (long.split_once('='))
            .map_or((long, None), |(name, value)| (name, Some(value.to_owned())));
        let flag = subcommand.get_arguments().find(|flag| {
            flag.get_long() == Some(name)
                || flag.get_all_aliases().is_some_and(|it| it.contains(&name))
        });
        return Some(vec![(flag?, value)]);
    }
    let mut letters = word.strip_prefix('-')?.chars();
    let short = |letter| (subcommand.get_arguments()).find(|flag| flag.get_short() == Some(letter));
    // Where the command may begin, `-cat` is its first word, and not `-c at`.
    if follows_key && letters.clone().any(|letter| short(letter).is_none()) {
        return None;
    }
    let mut flags = Vec::new();
    while let Some(letter) = letters.next() {
        let flag = short(letter)?;
        if flag.get_action().takes_values() {
            let value = letters.as_str();
            flags.push((flag, (!value.is_empty()).then(|| value.to_owned())));
            break;
        }
        flags.push((flag, None));
    }
    (!flags.is_empty()).then_some(flags)
}
