//! The rules of style that a machine can check, over all Rust sources of the workspace.
//!
//! Faults answered: a module that can't be read alone because it and another use each other, and
//! words that a newcomer has to ask about. Both come back one line at a time, and no review sees
//! them all. After TigerBeetle's `tidy.zig`:
//! <https://github.com/tigerbeetle/tigerbeetle/blob/main/src/tidy.zig>.
//!
//! `TIDY=engine cargo test --test tidy` checks one folder. The test uses the standard library
//! alone, so `rustc --test tests/tidy/main.rs` builds it in seconds.

mod circles;
mod lexer;
mod log_lines;
mod modules;
mod profiles;
mod words;

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;

use lexer::Token;

/// A rule that is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rule {
    /// No two modules of a crate use each other, directly or through others.
    Circle,
    /// No line has more than 100 columns.
    Width,
    /// Every file says first what it is for.
    Head,
    /// Comments name the component that they mean.
    Person,
    /// The documentation of an item begins with a verb or a noun.
    Summary,
    /// A thing has one name.
    Retired,
    /// The page about the log explains each of its lines.
    LogLine,
}

/// One place that breaks a rule.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    file: String,
    line: usize,
    rule: Rule,
    text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.text)
    }
}

/// One Rust file of the workspace.
struct Source {
    /// From the workspace's folder, with slashes.
    file: String,
    text: String,
}

/// Reads all Rust files below `folder`, in the order of their names.
fn read_sources(folder: &Path, sources: &mut Vec<Source>) -> io::Result<()> {
    let mut entries = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (path, name) = (entry.path(), entry.file_name());
        let name = name.to_string_lossy();
        if name.starts_with('.') || name == "target" {
            continue;
        }
        if entry.file_type()?.is_dir() {
            read_sources(&path, sources)?;
        } else if name.ends_with(".rs") {
            let file = path.strip_prefix(".").unwrap_or(&path);
            sources.push(Source {
                file: file.to_string_lossy().into_owned(),
                text: fs::read_to_string(&path)?,
            });
        }
    }
    Ok(())
}

fn check(sources: &[Source]) -> Vec<Finding> {
    let tokens: Vec<Vec<Token<'_>>> = sources.iter().map(|s| lexer::tokens(&s.text)).collect();
    let mut findings = circles::check(sources, &tokens);
    for (source, tokens) in sources.iter().zip(&tokens) {
        words::check(source, tokens, &mut findings);
        log_lines::check(source, tokens, &mut findings);
    }
    findings.sort();
    findings.dedup();
    findings
}

/// True where `file` is in `folder`, or is that file.
fn is_below(file: &str, folder: &str) -> bool {
    let rest = file.strip_prefix(folder.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[test]
fn the_sources_are_tidy() {
    let mut sources = Vec::new();
    // Cargo starts tests in the package's folder, which is the workspace's.
    read_sources(Path::new("."), &mut sources).expect("the sources can be read");
    assert!(sources.len() > 100, "this is not the workspace's folder");
    let mut findings = check(&sources);
    if let Ok(folder) = std::env::var("TIDY") {
        findings.retain(|finding| is_below(&finding.file, &folder));
    }
    for finding in &findings {
        eprintln!("{finding}");
    }
    assert!(findings.is_empty(), "{} places, see above", findings.len());
}
