//! Keys and holder names as people type or paste them.
//!
//! Handles: *a key that looks like another one.* A byte order mark from a file, or a tab from a
//! spreadsheet, makes a second lock, and two jobs that should exclude each other both run. Such a
//! key is never repaired: a client library would still send it as it is, and hold a different lock.
//!
//! Handles: *a variable that nothing has expanded.* With the id `$(RELEASE)` the next release is
//! skipped, and with the holder `$(POD_NAME)` two pods both hold the lock.
//!
//! Only acquires are checked. The wire protocol allows these keys, so a lock with one can exist,
//! and it must stay possible to inspect, renew and release it.

use super::placeholder;

const ZERO_WIDTH_NON_JOINER: char = '\u{200c}';
const ZERO_WIDTH_JOINER: char = '\u{200d}';

/// The caller's option that accepts a real name such as `fn:$LATEST`, which no rule can tell from a
/// variable.
#[derive(Clone, Copy, Debug)]
pub struct Literal {
    /// True if the caller has used it.
    pub is_given: bool,
    /// How the caller writes it.
    pub spelling: &'static str,
}

/// Refuses a key, an id or a holder name that fails [`check_visible`]. Unless it is `literal`, it
/// must also have no variable, and no quotes around it. The error does not quote the text.
pub fn check_name(name: &str, literal: Literal) -> Result<(), String> {
    check_visible(name)?;
    let is_quote = |it| matches!(it, '"' | '\'' | '\u{2018}'..='\u{201f}');
    // `"public"."users"` begins and ends with a quote, but is not enclosed.
    let is_quoted = (name.strip_prefix(is_quote)).is_some_and(|rest| rest.ends_with(is_quote))
        && !name.trim_matches(is_quote).contains('"');
    let fault = if literal.is_given {
        return Ok(());
    } else if placeholder::has_variable(name) {
        "it has a variable that was not expanded: write the value, or define the variable where it \
         is expanded"
    } else if is_quoted {
        "it is in quotes, which would be part of the name: write it without them on all hosts"
    } else {
        return Ok(());
    };
    let option = literal.spelling;
    Err(format!("{fault}. If this is the real name, add {option}"))
}

/// Refuses a key or a holder name with a control character, an invisible character, or whitespace
/// at either end. Invisible characters that are part of an emoji or of a script's spelling pass.
///
/// The error names the first such character and its position, and does not quote the text.
///
/// ```
/// use ticketing_server::input::key::check_visible;
///
/// assert_eq!(check_visible("reports/月次"), Ok(()));
/// assert_eq!(
///     check_visible("deploy\t").unwrap_err(),
///     "it ends with a tab (U+0009), which cannot be seen: remove it"
/// );
/// ```
pub fn check_visible(text: &str) -> Result<(), String> {
    let (mut chars, mut before) = (text.chars().zip(1..).peekable(), None);
    while let Some((c, position)) = chars.next() {
        let after = chars.peek().map(|(after, _)| *after);
        let is_at_edge = before.is_none() || after.is_none();
        if is_invisible(c) && !is_spelling(before, c, after) || is_space(c) && is_at_edge {
            let what = format!("{} (U+{:04X})", name(c), u32::from(c));
            let fault = match (before, after) {
                (None, _) => format!("begins with {what}"),
                (_, None) => format!("ends with {what}"),
                _ => format!("has {what} as character {position}"),
            };
            return Err(format!("it {fault}, which cannot be seen: remove it"));
        }
        before = Some(c);
    }
    Ok(())
}

/// Returns true for a character that shows as a gap. The blank Braille pattern is one.
fn is_space(c: char) -> bool {
    c.is_whitespace() || c == '\u{2800}'
}

/// Returns true for control characters, line separators, annotation marks, and Unicode's
/// `Default_Ignorable_Code_Point`. A tab is a gap: keys have no spaces, so it may separate words.
fn is_invisible(c: char) -> bool {
    c.is_control() && c != '\t'
        || matches!(
            c,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}'
                | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}'
                | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}'
                | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Returns true if the invisible character `c` changes how its neighbours are drawn.
fn is_spelling(before: Option<char>, c: char, after: Option<char>) -> bool {
    let Some(before) = before else {
        return false;
    };
    // Scripts from Arabic to Sinhala also use joiners next to Latin letters, and to end a word.
    let uses_joiners = |c| matches!(c, '\u{600}'..='\u{dff}');
    // Latin, Greek and Cyrillic come before Hebrew, and use neither joiners nor selectors.
    let is_complex = |c| c >= '\u{590}' && !is_space(c);
    match c {
        ZERO_WIDTH_NON_JOINER | ZERO_WIDTH_JOINER => {
            uses_joiners(before)
                || after.is_some_and(uses_joiners)
                || is_complex(before) && after.is_some_and(is_complex)
        }
        // Variation selectors. The emoji for ©, ® and the keycaps begin with a Latin-1 character.
        '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}' => {
            is_complex(before) && !is_invisible(before)
                || matches!(before, '©' | '®')
                || after == Some('\u{20e3}')
        }
        // The selectors and the vowel separator of Mongolian.
        '\u{180b}'..='\u{180f}' => matches!(before, '\u{1800}'..='\u{18af}'),
        // Tags, which follow a black flag to make the flag of a region.
        '\u{e0020}'..='\u{e007f}' => matches!(before, '\u{1f3f4}' | '\u{e0020}'..='\u{e007e}'),
        _ => false,
    }
}

fn name(c: char) -> &'static str {
    match c {
        '\t' => "a tab",
        '\n' => "a line feed",
        '\r' => "a carriage return",
        '\u{a0}' | '\u{202f}' => "a no-break space",
        '\u{ad}' => "a soft hyphen",
        '\u{200b}' => "a zero-width space",
        ZERO_WIDTH_NON_JOINER => "a zero-width non-joiner",
        ZERO_WIDTH_JOINER => "a zero-width joiner",
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            "a mark of text direction"
        }
        '\u{2028}' | '\u{2029}' => "a line separator",
        '\u{feff}' => "a byte order mark",
        _ if c.is_control() => "a control character",
        _ if is_space(c) => "a space",
        _ => "a formatting character",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_that_cannot_be_seen_is_named_with_its_place() {
        for (typed, fault) in [
            ("\u{feff}job", "begins with a byte order mark (U+FEFF)"),
            ("job\t", "ends with a tab (U+0009)"),
            ("job\r", "ends with a carriage return (U+000D)"),
            ("job ", "ends with a space (U+0020)"),
            ("job\u{a0}", "ends with a no-break space (U+00A0)"),
            ("\u{3000}月次", "begins with a space (U+3000)"),
            ("j\0o\0b\0", "a control character (U+0000) as character 2"),
            ("\u{1b}[1mjob", "begins with a control character (U+001B)"),
            ("büro/\u{feff}a", "byte order mark (U+FEFF) as character 6"),
            ("night\u{ad}ly", "a soft hyphen (U+00AD)"),
            ("a/\u{200b}b", "a zero-width space (U+200B)"),
            ("\u{202a}job", "a mark of text direction (U+202A)"),
            ("דוח\u{200f}", "a mark of text direction (U+200F)"),
            ("jo\u{200d}b", "a zero-width joiner (U+200D)"),
            ("от\u{200c}чёт", "a zero-width non-joiner (U+200C)"),
            ("月次\u{200d}", "ends with a zero-width joiner"),
            ("\u{200c}گزارش", "begins with a zero-width non-joiner"),
            ("job\u{fe0f}", "a formatting character (U+FE0F)"),
            ("❤\u{fe0f}\u{fe0f}", "ends with a formatting character"),
            ("job\u{e0067}", "U+E0067"),
            ("작업\u{3164}", "U+3164"),
        ] {
            let error = check_visible(typed).expect_err(fault);
            assert!(error.contains(fault), "{typed:?}: {error}");
        }
    }

    #[test]
    fn emoji_and_the_spelling_of_any_script_pass() {
        for meant in [
            "deploy/eu-west:1",
            "bu\u{308}ro",
            "月次\u{3000}報告",
            "10\u{a0}000",
            "tenant\treport",
            "葛\u{e0100}城",
            "نامه\u{200c}ها",
            "PDF\u{200c}ها",
            "അവന്\u{200d}",
            "ශ්\u{200d}රී",
            "ᠬᠠᠷ\u{180e}ᠠ",
            "team/👩\u{200d}💻",
            "🏳\u{fe0f}\u{200d}🌈",
            "🙂\u{200d}↔\u{fe0f}",
            "©\u{fe0f}1\u{fe0f}\u{20e3}",
            "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
        ] {
            assert_eq!(check_visible(meant), Ok(()), "{meant:?}");
        }
    }
}
