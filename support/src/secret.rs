//! Secrets, and how they are read: given directly, or as the lines of a small file.

use std::fmt;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::process::{DumpableBehavior, set_dumpable_behavior};

/// Largest file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// A token or another secret; its debug form hides it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(pub Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({} bytes)", self.0.len())
    }
}

/// Returns the secret that was given directly, or those in `file`: its lines that are not empty,
/// one at the least. Nothing if neither was given. `direct` stands behind the name of the flag or
/// variable that it came from. An error is half a sentence about the file.
pub fn read(direct: Option<(&str, Vec<u8>)>, file: Option<&Path>) -> Result<Vec<Secret>, String> {
    let path = match (direct, file) {
        (Some((name, _)), Some(_)) => return Err(format!("{name} is set too: give one of them")),
        (Some((_, secret)), None) => return Ok(vec![Secret(secret)]),
        (None, None) => return Ok(Vec::new()),
        (None, Some(path)) => path,
    };
    let text = read_file(path)?;
    let lines = text.split(|&byte| byte == b'\n');
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let lines = lines.filter(|line| !line.is_empty());
    let secrets: Vec<_> = lines.map(|line| Secret(line.to_vec())).collect();
    if secrets.is_empty() {
        return Err("it holds no token or secret".to_owned());
    }
    Ok(secrets)
}

/// Reads a small file as a whole. An error is half a sentence about it.
pub fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let text = match fs::metadata(path) {
        Ok(meta) if meta.len() > FILE_BYTES_MAX => {
            return Err(format!("the file has more than {FILE_BYTES_MAX} bytes"));
        }
        Ok(_) => fs::read(path),
        Err(error) => Err(error),
    };
    text.map_err(|error| format!("cannot read it: {error}"))
}

/// Writes a file. If it is new, only its owner can read it.
pub fn write(path: impl AsRef<Path>, content: impl AsRef<[u8]>) -> io::Result<()> {
    let mut options = fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(content.as_ref())
}

/// Keeps this process from dumping core, and other processes of its user from reading its memory
/// and environment. A limit on the size of cores does less: the kernel ignores it when it hands
/// cores to a program. A program that this process starts is not affected.
pub fn protect_memory() -> io::Result<()> {
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_debug_form_hides_the_secret() {
        let shown = format!("{:?}", Secret(b"hunter2".to_vec()));
        assert_eq!(shown, "Secret(7 bytes)");
    }

    #[test]
    fn a_secret_is_given_directly_or_in_a_file_but_not_in_both() {
        let file = std::env::temp_dir().join(format!("secret-test-{}", std::process::id()));
        let read = |direct: Option<&str>, file| {
            let direct = direct.map(|secret| ("--token", secret.as_bytes().to_vec()));
            let secrets = read(direct, file)?;
            let texts = secrets
                .into_iter()
                .map(|secret| String::from_utf8(secret.0));
            Ok::<_, String>(texts.map(|text| text.expect("UTF-8")).collect::<Vec<_>>())
        };
        assert_eq!(read(None, None), Ok(vec![]));
        assert_eq!(read(Some("a"), None), Ok(vec!["a".to_owned()]));
        fs::write(&file, "\nb\r\nc").expect("written");
        let lines = vec!["b".to_owned(), "c".to_owned()];
        assert_eq!(read(None, Some(&file)), Ok(lines));
        let twice = "--token is set too: give one of them".to_owned();
        assert_eq!(read(Some("a"), Some(&file)), Err(twice));
        fs::write(&file, "\n\r\n").expect("written");
        assert!(read(None, Some(&file)).is_err());
        fs::remove_file(&file).expect("removed");
        let missing = read(None, Some(&file)).expect_err("it is gone");
        assert!(missing.starts_with("cannot read it: "), "{missing}");
    }
}
