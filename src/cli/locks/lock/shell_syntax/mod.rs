//! Scans a shell line for syntax that only bash has, and for syntax that hides a failure.
//!
//! Handles: *a line from a crontab with `SHELL=/bin/bash` that dash reads differently.* To dash,
//! `job &>log` starts `job` in the background, and exits 0.
//!
//! Handles: *a line for `/bin/sh` whose result bash would change,* as it does that of
//! `echo 'a\nb'`. So syntax counts only where a shell would act on it: not in quoted text, comments
//! or here-documents, and a builtin only in the place of a command. In doubt, it does not count.
//!
//! Handles: *a line that exits 0 although its work has failed or is killed.* A pipeline has the
//! exit code of its last command, and `job &` has none of the job's.
//!
//! Handles: *a match that counts as none.* `grep -q` exits at its first match, and the writer then
//! dies of PIPE. Under `pipefail`, `if zcat log | grep -q X` is false once the log is long enough.
//!
//! The time is linear in the line's length, because no word is compared with all before it, looking
//! ahead skips only [`SPACES`], and [`DEPTH_MAX`] bounds how often a character is read.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};

/// At the start of a line, this does not need bash.
pub(super) const WITHOUT_PIPEFAIL: &str = "set +o pipefail;";

const OPERATORS: [&str; 7] = ["&>", "|&", "<<<", "<(", ">(", ";&", ";;&"];

const COMMANDS: [&str; 15] = [
    "source",
    "[[",
    "time",
    "function",
    "select",
    "coproc",
    "declare",
    "typeset",
    "let",
    "shopt",
    "pushd",
    "popd",
    "mapfile",
    "readarray",
    "disown",
];

/// Variables that bash sets, and that a line or a file of settings hardly would.
const VARIABLES: [&str; 8] = [
    "RANDOM",
    "SRANDOM",
    "HOSTNAME",
    "EPOCHSECONDS",
    "EPOCHREALTIME",
    "PIPESTATUS",
    "BASHPID",
    "OSTYPE",
];

/// Variables that bash sets, but that may also come from a file that the line reads with `.`.
const COMMON_VARIABLES: [&str; 3] = ["UID", "EUID", "SECONDS"];

/// A command follows each of these words.
const KEYWORDS: [&str; 9] = [
    "if", "then", "elif", "else", "while", "until", "do", "!", "{",
];

/// These do no work, so after one of them a job in the background is still the line's last.
const IDLE_COMMANDS: [&str; 7] = ["}", "done", "fi", "esac", "disown", "echo", "exit"];

/// The characters that end a word.
const SEPARATORS: [char; 10] = [' ', '\t', '\n', ';', '&', '|', '<', '>', '(', ')'];

/// The white space of a shell. `str::trim` also skips a carriage return or an em space, which are
/// words to a shell, so each such word would look ahead past all the others.
const SPACES: [char; 3] = [' ', '\t', '\n'];

/// The maximum depth of quotes and substitutions, which bounds the stack.
pub(super) const DEPTH_MAX: usize = 64;

/// The names that mean something to `/bin/sh` on this host, and so need no bash.
pub(super) trait Host {
    /// Returns true if a program with this name is in `PATH`.
    fn has_program(&self, name: &str) -> bool;

    /// Returns true if this variable is in the environment.
    fn has_variable(&self, name: &str) -> bool;
}

/// The result of scanning a line.
#[derive(Debug, Default)]
pub(super) struct Findings<'a> {
    /// True if it has a pipe, and has not set or unset `pipefail` before.
    pub(super) hides_failure: bool,
    /// True if it has a pipe into `head` or `grep -q`, which stop reading early.
    pub(super) has_early_reader: bool,
    /// True if it has a pipe into `grep -q` while `pipefail` is set.
    pub(super) may_miss_match: bool,
    /// True if it nests more deeply than [`DEPTH_MAX`], so that its rest is unread.
    pub(super) is_too_deep: bool,
    /// True if its last job runs in the background, and not as a daemon.
    pub(super) ends_in_background: bool,
    bash: BashUse<'a>,
}

#[derive(Debug, Default)]
struct BashUse<'a> {
    has_syntax: bool,
    /// The builtins and the variables of bash that the line uses, and has not defined.
    builtins: BTreeSet<&'a str>,
    variables: BTreeSet<&'a str>,
}

impl Findings<'_> {
    /// Returns true if the line has syntax that only bash has.
    pub(super) fn needs_bash(&self, host: &dyn Host) -> bool {
        self.bash.has_syntax
            || self.bash.variables.iter().any(|it| !host.has_variable(it))
            || self.bash.builtins.iter().any(|it| !host.has_program(it))
    }
}

/// Reads `line` to its end, or until it nests more deeply than [`DEPTH_MAX`].
pub(super) fn scan(line: &str) -> Findings<'_> {
    let mut scanner = Scanner {
        rest: line.trim_ascii_start(),
        ..Scanner::default()
    };
    scanner.pipefail = scanner.eat(WITHOUT_PIPEFAIL).then_some(false);
    scanner.found.is_too_deep = scanner.commands().is_break();
    scanner.found
}

struct TooDeep;

type Scan<T = ()> = ControlFlow<TooDeep, T>;

#[derive(Default)]
struct Scanner<'a> {
    rest: &'a str,
    depth: usize,
    /// The variables and functions that the line has defined so far.
    defined: BTreeSet<&'a str>,
    /// The delimiters of the here-documents that begin on the next line, as they are written.
    here_documents: Vec<&'a str>,
    /// The state of `pipefail`, if the current shell has set or unset it.
    pipefail: Option<bool>,
    /// True if the current command reads from a pipe.
    is_piped: bool,
    found: Findings<'a>,
}

impl<'a> Scanner<'a> {
    fn bash_if(&mut self, is_bash: bool) {
        self.found.bash.has_syntax |= is_bash;
    }

    /// Reads commands up to the end, or past the `)` that closes them.
    fn commands(&mut self) -> Scan {
        // The words of the current command so far, as they are written.
        let mut words: Vec<&str> = Vec::new();
        loop {
            self.take_while(|it| it == ' ' || it == '\t');
            self.bash_if(OPERATORS.iter().any(|it| self.rest.starts_with(it)));
            let is_pattern = words.first() == Some(&"case");
            let is_test = words.first() == Some(&"[[");
            if is_test && self.rest.starts_with(SEPARATORS) {
                self.next();
            } else if self.rest.is_empty() || !is_pattern && self.eat(")") {
                return Continue(());
            } else if self.eat("\\\n") {
                // The command continues on the next line.
            } else if self.eat("#") {
                self.take_while(|it| it != '\n');
            } else if [";;&", ";;", ";&"].iter().any(|it| self.eat(it)) {
                words = vec!["case"];
            } else if self.eat(")") {
                words.clear();
            } else if matches!(words[..], [] | ["for"]) && is_arithmetic_command(self.rest) {
                self.bash_if(true);
                self.eat("((");
                self.nested(Self::arithmetic)?;
                words.clear();
            } else if !is_pattern && self.eat("(") {
                self.subshell()?;
                words.clear();
            } else if self.eat("<(") || self.eat(">(") {
                self.subshell()?;
            } else if self.rest.starts_with(['<', '>']) || self.rest.starts_with("&>") {
                self.redirection()?;
            } else if self.rest.starts_with(SEPARATORS) {
                self.separator(&words, is_pattern)?;
                words.truncate(usize::from(is_pattern));
            } else {
                self.command_word(&mut words)?;
            }
        }
    }

    /// Reads commands in a shell of their own, whose options end with it.
    fn subshell(&mut self) -> Scan {
        let outer = (self.pipefail, self.is_piped);
        self.nested(Self::commands)?;
        (self.pipefail, self.is_piped) = outer;
        Continue(())
    }

    /// Reads the operator that ends a command of these `words`, or a pattern of `case`.
    fn separator(&mut self, words: &[&str], is_pattern: bool) -> Scan {
        // A pipeline continues on the line after its `|`.
        self.is_piped &= words.is_empty() && self.rest.starts_with('\n');
        if self.eat("\n") {
            return self.here_documents();
        }
        match ["&&", "||", "|&", "|", "&"]
            .into_iter()
            .find(|it| self.eat(it))
        {
            Some("|" | "|&") if !is_pattern => {
                self.is_piped = true;
                self.found.hides_failure |= self.pipefail.is_none();
            }
            Some("&") => {
                self.found.ends_in_background |= words.iter().all(|it| !is_program(it, "setsid"));
            }
            Some(_) => {}
            None => drop(self.next()),
        }
        Continue(())
    }

    /// Reads the next word of a command, and adds it to `words` if it is its name or an argument.
    fn command_word(&mut self, words: &mut Vec<&'a str>) -> Scan {
        let word = self.word()?;
        let (name, after_name) = word.split_at(word.find(|it| !is_name(it)).unwrap_or(word.len()));
        if is_number(word) && self.rest.starts_with(['<', '>']) {
            // dash has ten descriptors, and takes a larger number for a word.
            self.bash_if(word.len() > 1 && matches!(words[..], [] | ["exec"] | ["}"]));
            return Continue(());
        }
        match words[..] {
            [] if KEYWORDS.contains(&word) => return Continue(()),
            [] if !name.is_empty() && after_name.starts_with('=') => {
                self.defined.insert(name);
                self.bash_if(after_name == "=" && self.rest.starts_with('('));
                return Continue(());
            }
            // The definition of a function.
            [] if self.rest.trim_start_matches(SPACES).starts_with("()") => {
                self.defined.insert(word);
            }
            ["function", _] if word == "{" => {
                words.clear();
                return Continue(());
            }
            [] if word == "." => self.defined.extend(COMMON_VARIABLES),
            [] => {
                let is_element = after_name.starts_with('[') && after_name.contains("]=");
                self.bash_if(!name.is_empty() && (is_element || after_name.starts_with("+=")));
                if COMMANDS.contains(&word) && !self.defined.contains(word) {
                    self.found.bash.builtins.insert(word);
                }
            }
            ["case", ..] if word == "esac" => words.clear(),
            ["[[", ..] if word == "]]" => words.clear(),
            // No option follows.
            [first, ..] if word == "--" && (first == "set" || is_grep(first)) => words.clear(),
            ["for"] | ["export" | "readonly" | "local" | "read", ..] => {
                self.defined.insert(name);
            }
            _ => {}
        }
        if words.is_empty() && !IDLE_COMMANDS.contains(&word) {
            self.found.ends_in_background = false;
        }
        if let Some(is_set) = pipefail_option(words, word) {
            self.pipefail = Some(is_set);
            self.bash_if(true);
        }
        if self.is_piped {
            let is_quiet = is_quiet_option_of_grep(words, word);
            self.found.may_miss_match |= is_quiet && self.pipefail == Some(true);
            self.found.has_early_reader |= is_quiet || words.is_empty() && is_program(word, "head");
        }
        self.bash_if(is_bash_argument(words, word));
        words.push(word);
        Continue(())
    }

    fn redirection(&mut self) -> Scan {
        self.eat("&");
        let operators = ["<<<", "<<-", "<<", ">>", ">&", "<&", ">|", "<>", "<", ">"];
        let operator = operators.into_iter().find(|it| self.eat(it));
        self.take_while(|it| it == ' ' || it == '\t');
        let target = self.word()?;
        match operator {
            Some("<<" | "<<-") => self.here_documents.push(target),
            Some(">&") => {
                let target = target.trim_matches(['\'', '"']);
                let may_be_number = target.starts_with(['$', '`']) && !target.contains(['/', '.']);
                self.bash_if(!(is_number(target) || target == "-" || may_be_number));
            }
            _ => self.bash_if(target.starts_with("/dev/tcp/") || target.starts_with("/dev/udp/")),
        }
        Continue(())
    }

    /// Reads the pending here-documents. Only the pipes in their substitutions count.
    fn here_documents(&mut self) -> Scan {
        for written in std::mem::take(&mut self.here_documents) {
            let delimiter = written.replace(['\'', '"', '\\'], "");
            let (start, mut length) = (self.rest, 0);
            while !self.rest.is_empty() {
                let line = self.take_while(|it| it != '\n');
                self.next();
                if line.trim_start_matches('\t') == delimiter {
                    break;
                }
                length = start.len() - self.rest.len();
            }
            if delimiter == written {
                let bash = std::mem::take(&mut self.found.bash);
                let after = std::mem::replace(&mut self.rest, &start[..length]);
                self.nested(|this| this.text(&[], true))?;
                (self.rest, self.found.bash) = (after, bash);
            }
        }
        Continue(())
    }

    /// Reads one word, and returns it as it is written.
    fn word(&mut self) -> Scan<&'a str> {
        let start = self.rest;
        self.text(&SEPARATORS, false)?;
        Continue(&start[..start.len() - self.rest.len()])
    }

    /// Reads text up to one of `ends`. With `is_quoted` it is inside double quotes.
    fn text(&mut self, ends: &[char], is_quoted: bool) -> Scan {
        while !self.rest.starts_with(ends) {
            match self.next() {
                None => break,
                Some('\\') => drop(self.next()),
                Some('\'') if !is_quoted => {
                    self.take_while(|it| it != '\'');
                    self.next();
                }
                Some('"') => self.enclosed('"', true)?,
                Some('`') => self.backquotes()?,
                Some('$') => self.expansion(is_quoted)?,
                Some('{') => self.bash_if(!is_quoted && is_brace_expansion(self.rest)),
                Some(_) => {}
            }
        }
        Continue(())
    }

    /// Reads text past `end`.
    fn enclosed(&mut self, end: char, is_quoted: bool) -> Scan {
        self.nested(|this| this.text(&[end], is_quoted))?;
        self.next();
        Continue(())
    }

    /// Reads past the first `end` that has no backslash, and returns the text before it.
    fn until_unescaped(&mut self, end: char) -> &'a str {
        let mut is_escaped = false;
        let inside = self.take_while(|it| {
            let is_end = it == end && !is_escaped;
            is_escaped = it == '\\' && !is_escaped;
            !is_end
        });
        self.next();
        inside
    }

    fn backquotes(&mut self) -> Scan {
        let inside = self.until_unescaped('`');
        let after = std::mem::replace(&mut self.rest, inside);
        self.subshell()?;
        self.rest = after;
        Continue(())
    }

    /// Reads what follows a `$`.
    fn expansion(&mut self, is_quoted: bool) -> Scan {
        if self.eat("((") {
            self.nested(Self::arithmetic)
        } else if self.eat("(") {
            // `$(<file)` is the file's content.
            let file = self.rest.trim_start_matches(SPACES).strip_prefix('<');
            let file = file.and_then(|file| file.split(')').next());
            self.bash_if(file.is_some_and(|file| !file.trim_matches(SPACES).contains(SEPARATORS)));
            self.subshell()
        } else if self.eat("{") {
            let is_indirect = self.eat("!");
            self.eat("#");
            let name = self.take_while(is_name);
            if !name.is_empty() {
                let is_slice = (self.rest.strip_prefix(':'))
                    .is_some_and(|after| !after.starts_with(['-', '=', '?', '+']));
                let has_operator = self.rest.starts_with(['/', '^', ',', '[', '@']);
                self.bash_if(is_indirect || is_slice || has_operator);
            }
            // With a default, as in `${RANDOM:-0}`, the line is meant for any shell.
            if self.rest.starts_with(['}', '%', '#']) {
                self.variable(name);
            }
            self.enclosed('}', is_quoted)
        } else if self.eat("$") {
            Continue(())
        } else if !is_quoted && self.rest.starts_with(['\'', '[']) {
            self.bash_if(true);
            let end = self.next().filter(|it| *it == '\'');
            self.until_unescaped(end.unwrap_or(']'));
            Continue(())
        } else {
            let name = self.take_while(is_name);
            self.variable(name);
            Continue(())
        }
    }

    /// Reads past the end of `$((`.
    fn arithmetic(&mut self) -> Scan {
        let mut open = 2;
        while open > 0 {
            let name = self.take_while(is_name);
            self.variable(name);
            let has_base = is_number(name) && self.rest.starts_with('#');
            let operators = ["**", "++", "--)"];
            self.bash_if(has_base || operators.iter().any(|it| self.rest.starts_with(it)));
            match self.next() {
                None => break,
                Some('(') => open += 1,
                Some(')') => open -= 1,
                Some('`') => self.backquotes()?,
                Some('$') => self.expansion(true)?,
                Some(_) => {}
            }
        }
        Continue(())
    }

    fn variable(&mut self, name: &'a str) {
        let is_special = VARIABLES.contains(&name) || COMMON_VARIABLES.contains(&name);
        if is_special && !self.defined.contains(name) {
            self.found.bash.variables.insert(name);
        }
    }

    fn nested(&mut self, scan: impl FnOnce(&mut Self) -> Scan) -> Scan {
        if self.depth == DEPTH_MAX {
            return Break(TooDeep);
        }
        self.depth += 1;
        scan(self)?;
        self.depth -= 1;
        Continue(())
    }

    fn next(&mut self) -> Option<char> {
        let first = self.rest.chars().next()?;
        self.rest = &self.rest[first.len_utf8()..];
        Some(first)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_while(&mut self, mut is_taken: impl FnMut(char) -> bool) -> &'a str {
        let end = self.rest.find(|it| !is_taken(it));
        let taken;
        (taken, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        taken
    }
}

fn is_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit())
}

/// Returns true if `word` is `name`, or a path that ends in it.
fn is_program(word: &str, name: &str) -> bool {
    (word.strip_suffix(name)).is_some_and(|folder| folder.is_empty() || folder.ends_with('/'))
}

fn is_grep(word: &str) -> bool {
    (["grep", "egrep", "fgrep", "zgrep"].iter()).any(|name| is_program(word, name))
}

/// Returns the new state if `word` ends `set -o pipefail`, `set +o pipefail` or the like.
fn pipefail_option(before: &[&str], word: &str) -> Option<bool> {
    let ["set", .., flag] = before else {
        return None;
    };
    let is_option = flag.starts_with(['-', '+']) && flag.contains('o');
    (is_option && word.trim_matches(['\'', '"']) == "pipefail").then(|| flag.starts_with('-'))
}

/// Returns true if `word` is the option in `grep -q`, `grep -Eq`, `grep --quiet` or the like.
fn is_quiet_option_of_grep(before: &[&str], word: &str) -> bool {
    let is_quiet = match word.strip_prefix('-') {
        Some("-quiet" | "-silent") => true,
        // A pattern or a file may follow `-e` or `-f` in the same word.
        Some(letters) => letters.matches(['q', 'e', 'f', '-']).next() == Some("q"),
        None => false,
    };
    let is_pattern = before.last() == Some(&"-e");
    is_quiet && !is_pattern && before.first().is_some_and(|it| is_grep(it))
}

/// Returns true if only bash's builtin takes `word` after these words.
fn is_bash_argument(before: &[&str], word: &str) -> bool {
    match before {
        ["[" | "test", .., _] => word == "==",
        ["echo"] => matches!(word, "-e" | "-ne" | "-en"),
        ["printf"] => word == "-v",
        ["export"] => word == "-f",
        ["exec"] => word == "-a",
        ["wait"] => word == "-n",
        ["kill"] => word.starts_with("-SIG"),
        ["trap", _, ..] => word == "ERR" || word.starts_with("SIG"),
        ["read", ..] => word.starts_with('-') && word.contains(['a', 'd', 'n', 's', 't', 'u']),
        _ => false,
    }
}

/// Returns true if `text` begins with `((…))`. To any shell, `((a); b)` is two subshells.
fn is_arithmetic_command(text: &str) -> bool {
    let Some(inside) = text.strip_prefix("((") else {
        return false;
    };
    let mut open = 1;
    let inner_end = inside.find(|it| {
        open = open + usize::from(it == '(') - usize::from(it == ')');
        open == 0 || open > DEPTH_MAX
    });
    inner_end.is_some_and(|end| inside[end..].starts_with("))"))
}

/// Returns true if `text`, which follows a `{`, is the rest of `{a,b}` or `{1..9}`.
fn is_brace_expansion(text: &str) -> bool {
    // Quotes and colons suggest JSON.
    let is_end = |it| SEPARATORS.contains(&it) || "{}'\"\\:".contains(it);
    let Some((inside, after)) = text.find(is_end).map(|end| text.split_at(end)) else {
        return false;
    };
    let is_bound = |it: &str| is_number(it) || it.len() == 1 && it.starts_with(is_name);
    let is_list = match inside.split_once(',') {
        // `{1,3}` may belong to a regular expression.
        Some((min, max)) => !(is_number(min) && (is_number(max) || max.is_empty())),
        None => inside.contains("..") && inside.split("..").all(is_bound),
    };
    is_list && after.starts_with('}')
}

#[cfg(test)]
mod tests;
