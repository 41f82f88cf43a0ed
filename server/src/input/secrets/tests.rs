//! Files and values with secrets, as people write them.

use super::*;

fn clean(secrets: &Secrets) -> Vec<&[u8]> {
    secrets.found.iter().map(|one| &one.clean.0[..]).collect()
}

fn accepted(bytes: &[u8]) -> Vec<Vec<u8>> {
    let found = from_file(bytes).unwrap().found.into_iter();
    let spellings = found.flat_map(WrittenSecret::spellings);
    spellings.map(|secret| secret.0).collect()
}

#[test]
fn a_comment_or_a_blank_line_is_no_secret_in_any_spelling() {
    for comment in [
        &b"# rotated in December"[..],
        b"#rotated in December",
        b"  # indented",
        b"# ge\xe4ndert",
        b"\xef\xbb\xbf# behind a byte order mark",
        b"// in the style of C",
        b"; in the style of INI",
        b"#",
        b"########################",
        b"#TODO",
        b"#rotated-2031-12-01",
        b"                    ",
        b"\t",
        b"\xc2\xa0",
        b"\"\"",
        b"\0",
        b"```",
    ] {
        let shown = comment.escape_ascii();
        for lines in [[comment, b"token"], [b"token", comment]] {
            assert_eq!(accepted(&lines.join(&b'\n')), [b"token"], "{shown}");
        }
        // As the only line, this one is long enough to have been in use as a token.
        if comment != b"#rotated-2031-12-01" {
            assert!(from_file(comment).is_err(), "{shown}");
        }
    }
}

#[test]
fn a_line_that_could_be_either_is_named_unless_it_is_the_only_one() {
    let (generated, hex) = ("#k3J9x!qT7&vLm2Rb8", "#0123456789abcdef0123456789abcdef");
    for (file, secrets, warning) in [
        (format!("{generated}\n"), &[generated][..], ""),
        (format!("# a comment\n{hex}\n"), &[hex], ""),
        ("#k3J9x!q".to_owned(), &["#k3J9x!q"], ""),
        ("\"# two words\"\nb".to_owned(), &["# two words", "b"], ""),
        ("//8k3J9x\n;k3J9x".to_owned(), &["//8k3J9x", ";k3J9x"], ""),
        (
            format!("a\n{generated}"),
            &["a", generated],
            "line 2 is treated as a secret",
        ),
        (
            format!("{hex}\na"),
            &["a"],
            "line 1 is treated as a comment",
        ),
        (
            "\na # new".to_owned(),
            &["a # new"],
            "line 2 has a # after a space",
        ),
        (
            "a\u{200b}b".to_owned(),
            &["a\u{200b}b"],
            "line 1 has a line break or an invisible",
        ),
        (
            "AUTH_TOKEN=a".to_owned(),
            &["AUTH_TOKEN=a"],
            "line 1 begins with the name",
        ),
    ] {
        let read = from_file(file.as_bytes()).unwrap();
        let expected: Vec<_> = secrets.iter().map(|one| one.as_bytes()).collect();
        assert_eq!(clean(&read), expected, "{file:?}");
        let warnings = read.warnings.join("; ");
        assert!(warnings.starts_with(warning), "{file:?}: {warnings}");
        assert_eq!(warnings.is_empty(), warning.is_empty(), "{warnings}");
    }
}

#[test]
fn a_secret_is_what_its_author_sees_and_its_bytes_stay_valid() {
    for typed in [
        "a b ",
        "\ta b",
        "\u{feff}a b",
        "\"a b\"",
        "'a b' ",
        "“a b”",
        "a b\u{a0}",
    ] {
        let both = [b"a b", typed.as_bytes()];
        assert_eq!(accepted(format!("{typed}\r\n").as_bytes()), both);
        let value = from_value(format!("{typed}\n").as_bytes()).unwrap();
        assert_eq!(clean(&value), [b"a b"]);
    }
    let utf16 = "\u{feff}a\r\n# b c\r\n".encode_utf16();
    let utf16: Vec<u8> = utf16.flat_map(u16::to_le_bytes).collect();
    assert_eq!(accepted(&utf16), [&b"a"[..], b"\xff\xfea\0\r\0"]);
    let appended = from_file(&[&utf16[..], b"\n"].concat()).unwrap_err();
    assert!(appended.contains("UTF-16"), "{appended}");
}

#[test]
fn a_comment_in_colour_is_refused() {
    let error = from_file(b"token\n\x1b[32m# a comment\x1b[0m\n").unwrap_err();
    assert!(
        error.starts_with("line 2 has terminal colour codes"),
        "{error}"
    );
}

#[test]
fn random_bytes_are_taken_as_they_are() {
    let random = b"# \x01\xff\r\x9c\"\x85 ";
    assert_eq!(accepted(random), [random]);
}

#[test]
fn a_blank_value_does_not_turn_authentication_off() {
    for blank in [" ", "\n", "\"\""] {
        assert!(from_value(blank.as_bytes()).is_err(), "{blank:?}");
    }
}
