//! Every line that a server logs at the level INFO or above is explained in docs/reference/LOGS.md.

use super::lexer::Token;
use super::{Finding, Rule, Source};

const PAGE: &str = include_str!("../../docs/reference/LOGS.md");

/// The folders of the code that runs in a server.
const FOLDERS: [&str; 5] = [
    "server/src/",
    "src/",
    "raft/src/",
    "storage/src/",
    "support/src/",
];

/// Checks one file.
pub(crate) fn check(source: &Source, tokens: &[Token<'_>], findings: &mut Vec<Finding>) {
    if !FOLDERS.iter().any(|folder| source.file.starts_with(folder)) {
        return;
    }
    for (at, pair) in tokens.windows(2).enumerate() {
        let logs = matches!(pair[0].text, "info" | "warn" | "error") && pair[1].is("!");
        if logs
            && !pair[0].in_test
            && let Some(start) = message(&tokens[at + 2..]).map(first_words)
            && !PAGE.contains(&format!("`{start}"))
        {
            findings.push(Finding {
                rule: Rule::LogLine,
                file: source.file.clone(),
                line: pair[0].line,
                text: format!("docs/reference/LOGS.md needs a row for `{start}`"),
            });
        }
    }
}

/// Returns the first string that is an argument of its own; `call` begins with its parenthesis.
fn message<'a>(call: &[Token<'a>]) -> Option<&'a str> {
    let mut depth = 0;
    for pair in call.windows(2) {
        depth += i32::from(pair[0].is("(")) - i32::from(pair[0].is(")"));
        match (depth, pair[0].text, pair[1].text.strip_prefix('"')) {
            (0, ..) => break,
            (1, "(" | ",", Some(message)) => return Some(message),
            _ => {}
        }
    }
    None
}

/// Returns a message up to its first colon, semicolon, value or line break.
fn first_words(message: &str) -> &str {
    let end = message.find([':', ';', '{', '\\', '"']);
    message[..end.unwrap_or(message.len())].trim_end()
}

#[test]
fn a_message_is_found_behind_the_fields() {
    let call = super::lexer::tokens(r#"(a = f("x"), b = "y", "it broke: {why}");"#);
    assert_eq!(message(&call).map(first_words), Some("it broke"));
}
