//! Finds syntax in a shell line that only bash has.
//!
//! Handles: *a line from a crontab with `SHELL=/bin/bash` that dash reads differently.* To dash,
//! `job &>log` starts `job` in the background, and exits 0.
//!
//! Handles: *a line for `/bin/sh` whose result bash would change,* as it does that of
//! `echo 'a\nb'`. So syntax counts only where a shell would act on it: not in quoted text, comments
//! or here-documents, and a builtin only in the place of a command. In doubt, it does not count.

use std::ops::ControlFlow::{self, Break, Continue};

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

/// The characters that end a word.
const SEPARATORS: [char; 10] = [' ', '\t', '\n', ';', '&', '|', '<', '>', '(', ')'];

/// The maximum depth of quotes and substitutions, which bounds the stack.
const DEPTH_MAX: usize = 64;

/// The names that mean something to `/bin/sh` on this host, and so need no bash.
pub(super) trait Host {
    /// Returns true if a program with this name is in `PATH`.
    fn has_program(&self, name: &str) -> bool;

    /// Returns true if this variable is in the environment.
    fn has_variable(&self, name: &str) -> bool;
}

/// Returns true if `line` has syntax that only bash has.
pub(super) fn needs_bash(line: &str, host: &dyn Host) -> bool {
    Scanner::new(line, host).commands() == Break(Stop::Found)
}

/// Returns true if `line`, which does not need bash, reads a file with the command `.`.
pub(super) fn sources_file(line: &str, host: &dyn Host) -> bool {
    let mut scanner = Scanner::new(line, host);
    scanner.commands().is_continue() && scanner.sources_file
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Found,
    TooDeep,
}

type Scan<T = ()> = ControlFlow<Stop, T>;

fn found_if(is_bash: bool) -> Scan {
    if is_bash {
        Break(Stop::Found)
    } else {
        Continue(())
    }
}

struct Scanner<'a> {
    rest: &'a str,
    host: &'a dyn Host,
    depth: usize,
    /// The variables and functions that the line has defined so far.
    defined: Vec<&'a str>,
    /// The delimiters of the here-documents that begin on the next line.
    here_documents: Vec<String>,
    /// True if one of the commands so far is `.`.
    sources_file: bool,
}

impl<'a> Scanner<'a> {
    fn new(line: &'a str, host: &'a dyn Host) -> Self {
        Self {
            rest: line,
            host,
            depth: 0,
            defined: Vec::new(),
            here_documents: Vec::new(),
            sources_file: false,
        }
    }

    /// Reads commands up to the end, or past the `)` that closes them.
    fn commands(&mut self) -> Scan {
        // The words of the current command so far, as they are written.
        let mut words: Vec<&str> = Vec::new();
        loop {
            self.take_while(|it| it == ' ' || it == '\t');
            found_if(OPERATORS.iter().any(|it| self.rest.starts_with(it)))?;
            let is_pattern = words.first() == Some(&"case");
            if self.rest.is_empty() || !is_pattern && self.eat(")") {
                return Continue(());
            } else if self.eat("\\\n") {
                // The command continues on the next line.
            } else if self.eat("#") {
                self.take_while(|it| it != '\n');
            } else if self.eat(";;") {
                words = vec!["case"];
            } else if self.eat(")") {
                words.clear();
            } else if self.rest.starts_with('(') && !is_pattern {
                found_if(matches!(words[..], [] | ["for"]) && is_arithmetic_command(self.rest))?;
                self.eat("(");
                self.nested(Self::commands)?;
                words.clear();
            } else if self.rest.starts_with(['<', '>']) {
                self.redirection()?;
            } else if self.rest.starts_with(SEPARATORS) {
                if self.eat("\n") {
                    self.skip_here_documents();
                } else if !self.eat("&&") {
                    self.next();
                }
                words.truncate(usize::from(is_pattern));
            } else {
                self.command_word(&mut words)?;
            }
        }
    }

    /// Reads the next word of a command, and adds it to `words` if it is its name or an argument.
    fn command_word(&mut self, words: &mut Vec<&'a str>) -> Scan {
        let word = self.word()?;
        let (name, after_name) = word.split_at(word.find(|it| !is_name(it)).unwrap_or(word.len()));
        if is_number(word) && self.rest.starts_with(['<', '>']) {
            // dash has ten descriptors, and takes a larger number for a word.
            return found_if(word.len() > 1 && matches!(words[..], [] | ["exec"] | ["}"]));
        }
        // nvm's instructions write it with a backslash.
        self.sources_file |= words.is_empty() && matches!(word, "." | r"\.");
        match words[..] {
            [] if KEYWORDS.contains(&word) => return Continue(()),
            [] if !name.is_empty() && after_name.starts_with('=') => {
                self.defined.push(name);
                return found_if(after_name == "=" && self.rest.starts_with('('));
            }
            // The definition of a function.
            [] if self.rest.trim_start().starts_with("()") => self.defined.push(word),
            [] if word == "." => self.defined.extend(COMMON_VARIABLES),
            [] => {
                let is_element = after_name.starts_with('[') && after_name.contains("]=");
                found_if(!name.is_empty() && (is_element || after_name.starts_with("+=")))?;
                let is_builtin = COMMANDS.contains(&word) && !self.defined.contains(&word);
                found_if(is_builtin && !self.host.has_program(word))?;
            }
            ["case", ..] if word == "esac" => words.clear(),
            ["for"] | ["export" | "readonly" | "local" | "read", ..] => self.defined.push(name),
            _ => {}
        }
        found_if(is_bash_argument(words, word))?;
        words.push(word);
        Continue(())
    }

    fn redirection(&mut self) -> Scan {
        let operators = ["<<-", "<<", ">>", ">&", "<&", ">|", "<>", "<", ">"];
        let operator = operators.into_iter().find(|it| self.eat(it));
        self.take_while(|it| it == ' ' || it == '\t');
        let target = self.word()?;
        match operator {
            Some("<<" | "<<-") => {
                let delimiter = target.replace(['\'', '"', '\\'], "");
                self.here_documents.push(delimiter);
                Continue(())
            }
            Some(">&") => {
                let target = target.trim_matches(['\'', '"']);
                let may_be_number = target.starts_with(['$', '`']) && !target.contains(['/', '.']);
                found_if(!(is_number(target) || target == "-" || may_be_number))
            }
            _ => found_if(target.starts_with("/dev/tcp/") || target.starts_with("/dev/udp/")),
        }
    }

    fn skip_here_documents(&mut self) {
        for delimiter in std::mem::take(&mut self.here_documents) {
            while !self.rest.is_empty() {
                let line = self.take_while(|it| it != '\n');
                self.next();
                if line.trim_start_matches('\t') == delimiter {
                    break;
                }
            }
        }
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
                Some('{') => found_if(!is_quoted && is_brace_expansion(self.rest))?,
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

    fn backquotes(&mut self) -> Scan {
        let mut is_escaped = false;
        let inside = self.take_while(|it| {
            let is_end = it == '`' && !is_escaped;
            is_escaped = it == '\\' && !is_escaped;
            !is_end
        });
        self.next();
        let after = std::mem::replace(&mut self.rest, inside);
        self.nested(Self::commands)?;
        self.rest = after;
        Continue(())
    }

    /// Reads what follows a `$`.
    fn expansion(&mut self, is_quoted: bool) -> Scan {
        if self.eat("((") {
            self.nested(Self::arithmetic)
        } else if self.eat("(") {
            // `$(<file)` is the file's content.
            let file = self.rest.trim_start().strip_prefix('<');
            let file = file.and_then(|file| file.split(')').next());
            found_if(file.is_some_and(|file| !file.trim().contains(SEPARATORS)))?;
            self.nested(Self::commands)
        } else if self.eat("{") {
            let is_indirect = self.eat("!");
            self.eat("#");
            let name = self.take_while(is_name);
            if !name.is_empty() {
                let is_slice = (self.rest.strip_prefix(':'))
                    .is_some_and(|after| !after.starts_with(['-', '=', '?', '+']));
                let has_operator = self.rest.starts_with(['/', '^', ',', '[', '@']);
                found_if(is_indirect || is_slice || has_operator)?;
            }
            // With a default, as in `${RANDOM:-0}`, the line is meant for any shell.
            if self.rest.starts_with(['}', '%', '#']) {
                self.variable(name)?;
            }
            self.enclosed('}', is_quoted)
        } else if self.eat("$") {
            Continue(())
        } else {
            found_if(!is_quoted && self.rest.starts_with(['\'', '[']))?;
            let name = self.take_while(is_name);
            self.variable(name)
        }
    }

    /// Reads past the end of `$((`.
    fn arithmetic(&mut self) -> Scan {
        let mut open = 2;
        while open > 0 {
            let name = self.take_while(is_name);
            self.variable(name)?;
            let has_base = is_number(name) && self.rest.starts_with('#');
            let operators = ["**", "++", "--)"];
            found_if(has_base || operators.iter().any(|it| self.rest.starts_with(it)))?;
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

    fn variable(&self, name: &str) -> Scan {
        let is_special = VARIABLES.contains(&name) || COMMON_VARIABLES.contains(&name);
        found_if(is_special && !self.defined.contains(&name) && !self.host.has_variable(name))
    }

    fn nested(&mut self, scan: impl FnOnce(&mut Self) -> Scan) -> Scan {
        if self.depth == DEPTH_MAX {
            return Break(Stop::TooDeep);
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

/// Returns true if only bash's builtin takes `word` after these words.
fn is_bash_argument(before: &[&str], word: &str) -> bool {
    match before {
        ["set", .., _] => word == "pipefail",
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
        open += i32::from(it == '(') - i32::from(it == ')');
        open == 0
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
mod tests {
    use super::*;

    /// A host that has the program `time`, and `OSTYPE` in its environment.
    struct Sample;

    impl Host for Sample {
        fn has_program(&self, name: &str) -> bool {
            name == "time"
        }

        fn has_variable(&self, name: &str) -> bool {
            name == "OSTYPE"
        }
    }

    const FOR_BASH: &str = r#"
        ./job &>>log
        ./job&>/dev/null
        ./job >& /dev/null
        ./job >&"$HOME/log"
        ./job |& logger
        cd app && source ./activate && ./job
        A=1 2>&1 source ./activate
        if [[ -e flag ]]; then ./job; fi
        ! { pushd app; }
        [ "$(date +%u)" == 1 ] && ./job
        set -euo pipefail; a | b
        sleep $RANDOM
        sleep $((RANDOM % 60))
        sleep $(( (1 + $RANDOM) % 60 ))
        sleep $[RANDOM%60]
        . ./env; ./job >"${HOSTNAME%%.*}.log"
        ./job -u $UID:$UID
        echo "it's $(source ./x) o'clock"
        echo "`./job &>log`"
        echo $((10#$(date +%d) % 2))
        echo $((2 ** 3))
        echo "$(<file)"
        echo "${name/a/b}"
        echo ${name:0:3}
        echo ${!name}
        echo ${name:-$RANDOM}
        a | b; exit ${PIPESTATUS[0]}
        echo $'a\tb'
        echo -e 'a\tb'
        diff <(a) b
        a | tee >(b)
        cat <<<text
        files=(a b)
        PATH+=:/opt/bin
        cp log{,.old}
        rm /tmp/{a,b}/*
        for n in {1..5}; do ./job; done
        for ((n = 0; n < 5; n++)); do ./job; done
        (( $(date +%s) > 5 )) && ./job
        (flock -n 200 && ./job) 200>lock
        trap cleanup SIGTERM; ./job
        echo up >/dev/tcp/localhost/2003
        case $1 in a) ./job;; b) source ./x;; esac
        case $1 in a) ./job;; esac; source ./x
    "#;

    const FOR_SH: &str = r#"
        echo 'a\nb'
        ./job >>log 2>&1
        ./job 2>&1>log
        ./job >&2 2>&- 3>&$fd
        ./job & >log
        ./job &&>log
        ssh host 'source x; job &>log $RANDOM'
        ssh host "source x; job &>log \$RANDOM {a,b} $'a'"
        echo \&\> \$RANDOM $$RANDOM $RANDOMLY
        echo "a \" &> b" "${a:-"b &> c"}"
        ./job # &>log
        cp source target >source; ./source; echo $(date) source
        tr -d [[:space:]]
        time ./job
        source() { . "$1"; }; source ./x
        for source in a b; do echo "$source" == -e; done
        case $1 in a|source) ./job;; (let) ./job;; esac
        echo "$(case $1 in a) b;; esac) &> c"
        UID=5; echo $UID
        read -r SECONDS; sleep $SECONDS
        . ./env && ./job -u $UID
        echo $OSTYPE ${RANDOM:-0} $BASH_VERSION
        echo ${a:-b} ${a:+b} ${#a} ${a##*/} ${a%,*} ${!} ${@} ${#}
        echo $((1 + (a--1) * $(grep -c 1# file)))
        echo $(<file wc -l)
        ((cd a; ./job); ./next)
        find . -exec rm {} +
        grep -E a{1,3} file
        curl -d {\"a\":1,\"b\":2} -f {{.A}},{{.B}} {..}
        grep "a$[b]" file
        echo 10>file
        echo "é
    "#;

    #[test]
    fn only_syntax_that_a_shell_would_act_on_needs_bash() {
        for (lines, expected) in [(FOR_BASH, true), (FOR_SH, false)] {
            for line in lines.trim().lines() {
                assert_eq!(needs_bash(line, &Sample), expected, "{line}");
            }
        }
    }

    #[test]
    fn a_dot_reads_a_file_only_in_the_place_of_a_command() {
        for line in [". ./env; job", r"[ -s a ] && \. a", "(if a; then . b; fi)"] {
            assert!(sources_file(line, &Sample), "{line}");
        }
        for line in ["./job .", "ssh host '. ./env; job'", "job # ; . ./env"] {
            assert!(!sources_file(line, &Sample), "{line}");
        }
    }

    #[test]
    fn a_script_is_read_past_its_comments_and_here_documents() {
        let script = "# it's\nssh host <<-'END' \\\n source\nsource x &>log; it's\n\tEND\n";
        assert!(!needs_bash(script, &Sample));
        assert!(needs_bash(&format!("{script}source x"), &Sample));
    }

    #[test]
    fn a_line_that_is_cut_anywhere_or_deeply_nested_is_read_to_an_end() {
        for line in FOR_SH.lines().chain(FOR_BASH.lines()) {
            for (end, _) in line.char_indices() {
                needs_bash(&line[..end], &Sample);
            }
        }
        for opening in ["( ", "$( ", "\"${a:-", "$(("] {
            assert!(!needs_bash(&opening.repeat(20_000), &Sample), "{opening}");
        }
    }
}
