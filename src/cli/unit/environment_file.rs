//! Finds and reads the files of `EnvironmentFile=`, by the rules in systemd.exec(5).
//!
//! Handles: *a file that systemd reads differently.* A recovery would then work on the wrong data
//! directory. So whatever cannot be followed here is an error, and is never skipped.
//!
//! Handles: *a setting on a line that systemd drops,* such as `export NAME=…`. The node would start
//! without that setting, so the line is kept for `config check` to report. So is a line
//! `Environment=NAME=…` from a unit, which here sets a variable named `Environment`.

use std::iter::Peekable;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use ticketing_server::config::is_own_variable;

const WILDCARDS: [char; 4] = ['*', '?', '[', '\\'];

/// Before this version of systemd, a backslash continued a comment on the next line.
const ONE_LINE_COMMENTS_SINCE: u32 = 254;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// A file, as systemd reads it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Content {
    /// Names with their values, in the order of the file.
    pub(super) assignments: Vec<(String, String)>,
    /// A sentence for each line that names a setting, and that systemd drops.
    pub(super) dropped: Vec<String>,
}

/// Returns the paths that match, in the order in which systemd reads them. They may not exist.
pub(super) fn expand(pattern: &str) -> Result<Vec<String>, String> {
    if !pattern.contains(WILDCARDS) {
        return Ok(vec![pattern.to_owned()]);
    }
    let fail = |why: &str| format!("cannot tell which files match {pattern}: {why}");
    // On all other patterns, every shell agrees with glob(3), which systemd uses.
    if pattern.contains('\\') || pattern.contains("[^") {
        return Err(fail("write it without `\\` and `[^`"));
    }
    // A folder that this user may not read would look empty.
    let folder = Path::new(pattern).parent().unwrap_or(Path::new("/"));
    let may_be_hidden = folder.to_string_lossy().contains(WILDCARDS)
        || fs::read_dir(folder).is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
    if may_be_hidden && !rustix::process::geteuid().is_root() {
        return Err(fail("run this as root"));
    }
    let printed = Command::new("/bin/sh")
        .args(["-c", r"IFS=; printf '%s\0' $1", "sh", pattern])
        .env_clear()
        .output()
        .map_err(|error| fail(&error.to_string()))?;
    if !printed.status.success() {
        return Err(fail("/bin/sh failed"));
    }
    let paths = String::from_utf8(printed.stdout).map_err(|_| fail("a name is not UTF-8"))?;
    let files = paths
        .split_terminator('\0')
        .filter(|path| !Path::new(path).is_dir());
    Ok(files.map(str::to_owned).collect())
}

/// Reads one file. Returns `None` if it does not exist.
pub(super) fn read(path: &str) -> Result<Option<Content>, String> {
    let fail = |why: &str| format!("cannot read {path}: {why}");
    let content = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return Err(fail("run this as root"));
        }
        read => read.map_err(|error| fail(&error.to_string()))?,
    };
    let [old, new] = [true, false].map(|continues_comments| parse(&content, continues_comments));
    let unknown = || fail("a comment ends with a backslash, and systemd's version is unknown");
    let is_old = old != new && systemd_version().ok_or_else(unknown)? < ONE_LINE_COMMENTS_SINCE;
    if is_old { old } else { new }.map(Some).map_err(fail)
}

fn systemd_version() -> Option<u32> {
    let printed = Command::new("systemctl").arg("--version").output().ok()?;
    let text = String::from_utf8(printed.stdout).ok()?;
    text.split_whitespace().nth(1)?.parse().ok()
}

fn parse(content: &[u8], continues_comments: bool) -> Result<Content, &'static str> {
    const NOT_TEXT: &str = "systemd rejects the whole file unless its names and values are UTF-8";
    if content.contains(&0) {
        return Err(NOT_TEXT);
    }
    let (mut bytes, mut parsed) = (content.iter().copied().peekable(), Content::default());
    while let Some(first) = bytes.find(|byte| !is_blank(byte) && !ends_line(byte)) {
        if b"#;".contains(&first) {
            while let Some(byte) = bytes.next_if(|byte| !ends_line(byte)) {
                bytes.next_if(|_| byte == b'\\' && continues_comments);
            }
            continue;
        }
        let (mut name, start) = (vec![first], content.len() - bytes.len());
        while let Some(byte) = bytes.next_if(|byte| *byte != b'=' && !ends_line(byte)) {
            name.push(byte);
        }
        let has_value = bytes.next() == Some(b'=');
        let line = || content[..start].split(|byte| *byte == b'\n').count();
        if has_value {
            let text = |bytes| String::from_utf8(bytes).map_err(|_| NOT_TEXT);
            let (name, value) = (
                text(name.trim_ascii_end().to_vec())?,
                text(value(&mut bytes))?,
            );
            if let Some(advice) = advice_for_unit_line(&name, &value) {
                parsed.dropped.push(format!("line {}: {advice}", line()));
            }
            if name.chars().all(is_in_name) {
                parsed.assignments.push((name, value));
                continue;
            }
        }
        if let Some(advice) = advice_for_dropped(&String::from_utf8_lossy(&name), has_value) {
            let sentence = format!("line {}: systemd ignores this line, so {advice}", line());
            parsed.dropped.push(sentence);
        }
    }
    Ok(parsed)
}

/// Returns what to write if a dropped line was meant to set one of our settings. `head` is the line
/// up to its first `=`. The advice quotes only the name, because the rest may be a secret.
fn advice_for_dropped(head: &str, has_value: bool) -> Option<String> {
    let visible = head.trim_start_matches(BYTE_ORDER_MARK).trim_start();
    // A comment behind the mark sets nothing, and neither does a bare `export NAME`.
    if visible.starts_with(['#', ';']) || visible.starts_with("export ") && !has_value {
        return None;
    }
    let before_value = visible.split(':').next()?;
    let mut words = before_value.split(|c| !is_in_name(c));
    let name = words.find(|word| is_own_variable(word))?;
    Some(match head.starts_with(BYTE_ORDER_MARK) {
        true => format!("save the file without a byte order mark before {name}"),
        false => format!("write it as {name}=VALUE, with nothing before the name"),
    })
}

/// Returns what to write if an assignment is an `Environment=` line that was copied from a unit.
fn advice_for_unit_line(name: &str, value: &str) -> Option<String> {
    let (meant, _) = value.split_once('=')?;
    let is_name = !meant.is_empty() && meant.chars().all(is_in_name);
    (name.trim_start_matches(BYTE_ORDER_MARK) == "Environment" && is_name).then(|| {
        format!(
            "`Environment=` works only in a unit, so the node never gets {meant}. Write \
             {meant}=VALUE, with one setting on each line, and real paths in place of %S and %d"
        )
    })
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Reads any number of quoted parts, and then the rest of the line, in which quotes are literal.
fn value(bytes: &mut Peekable<impl Iterator<Item = u8>>) -> Vec<u8> {
    let mut value = Vec::new();
    while let Some(opening) = bytes.next_if(|byte| is_blank(byte) || b"'\"".contains(byte)) {
        if is_blank(&opening) {
            continue;
        }
        while let Some(byte) = bytes.next().filter(|byte| *byte != opening) {
            let escapes = opening == b'"' && byte == b'\\';
            match bytes.next_if(|next| escapes && b"\"\\`$\n".contains(next)) {
                Some(b'\n') => {}
                escaped => value.push(escaped.unwrap_or(byte)),
            }
        }
    }
    let mut trimmed_length = value.len();
    while let Some(byte) = bytes.next_if(|byte| !ends_line(byte)) {
        match byte {
            b'\\' => value.extend(bytes.next().filter(|next| !ends_line(next))),
            _ => value.push(byte),
        }
        if !is_blank(&byte) {
            trimmed_length = value.len();
        }
    }
    value.truncate(trimmed_length);
    value
}

fn is_blank(byte: &u8) -> bool {
    b" \t".contains(byte)
}

fn ends_line(byte: &u8) -> bool {
    b"\r\n".contains(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_escapes_and_comments_are_read_as_by_systemd() {
        for (content, value) in [
            (&b" A = b c \r\n"[..], "b c"),
            (b"A=\"b,\nB=c\"\n", "b,\nB=c"),
            (b"A='b\\\nc' \"d\" e'f'", "b\\\ncde'f'"),
            (b"A=\"b\\\n\\\"\\n\"", "b\"\\n"),
            (b"A=b\\\nc\\  ", "bc "),
            (b"# f\xfcr \"\n;B=c\nword\nexport B=c\nA=b # c", "b # c"),
            (b"# \\\nA=", ""),
        ] {
            let assignments = parse(content, false).unwrap().assignments;
            assert_eq!(assignments, [("A".into(), value.into())]);
        }
        assert_eq!(parse(b"# \\\nA=", true), Ok(Content::default()));
        assert!(parse(b"A=f\xfcr", false).is_err() && parse(b"A\0=\0", false).is_err());
    }

    #[test]
    fn a_dropped_line_is_reported_only_if_it_was_meant_to_set_a_setting() {
        let dropped = |content: &str| parse(content.as_bytes(), false).unwrap().dropped;
        for (content, line, advice) in [
            ("export ADMIN_TOKEN=secret", 1, "as ADMIN_TOKEN=VALUE"),
            ("A='b\nc'\r\n\nADMIN_TOKEN: secret", 4, "as ADMIN_TOKEN="),
            ("#\nADMIN_TOKEN: secret==", 2, "as ADMIN_TOKEN="),
            ("TICKETING_ADMIN_TOKEN secret", 1, "as TICKETING_ADMIN_"),
            ("\u{feff}ADMIN_TOKEN=secret", 1, "byte order mark"),
            ("\nEnvironment=ADMIN_TOKEN=secret", 2, "Write ADMIN_TOKEN="),
            ("Environment=\"RUST_LOG=secret\" A=b", 1, "Write RUST_LOG="),
        ] {
            let [said] = &dropped(content)[..] else {
                panic!("{content:?} has one such line");
            };
            assert!(said.starts_with(&format!("line {line}:")), "{said}");
            assert!(said.contains(advice) && !said.contains("secret"), "{said}");
        }
        for content in [
            "export PATH=$DATA_DIR",
            "Environment=production",
            "#Environment=DATA_DIR=/data",
            "RUST_LOG=raft=debug",
            "DATA_DIR=/data\nexport DATA_DIR",
            "Note: DATA_DIR is on the second disk",
            "# export DATA_DIR=/data",
            "\u{feff}#DATA_DIR=/data",
            "\u{feff}\nDATA_DIR=/data",
            "A='\nexport DATA_DIR=/data'",
        ] {
            assert_eq!(dropped(content), [""; 0], "{content:?}");
        }
    }

    #[test]
    fn a_wildcard_matches_in_order_and_is_no_shell_command() {
        let folder = tempfile::TempDir::with_prefix("a $(b) ").unwrap();
        let path = |name| format!("{}/{name}", folder.path().display());
        for name in ["a.env", "Z.env", ".hidden.env", "a.env~"] {
            fs::write(path(name), "").unwrap();
        }
        assert_eq!(
            expand(&path("*.env")).unwrap(),
            ["Z.env", "a.env"].map(path)
        );
        assert!(expand(&path("[^a].env")).is_err());
    }
}
