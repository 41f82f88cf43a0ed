//! Secrets: kept out of logs, core dumps and the reach of other users.

use std::fmt;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// A token or another secret; its debug form hides it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(pub Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({} bytes)", self.0.len())
    }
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
#[cfg(target_os = "linux")]
pub fn protect_memory() -> io::Result<()> {
    use rustix::process::{DumpableBehavior, set_dumpable_behavior};

    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Keeps this process and its children from dumping core.
#[cfg(not(target_os = "linux"))]
pub fn protect_memory() -> io::Result<()> {
    use rustix::process::{Resource, Rlimit, setrlimit};

    let (current, maximum) = (Some(0), Some(0));
    Ok(setrlimit(Resource::Core, Rlimit { current, maximum })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_debug_form_hides_the_secret() {
        let shown = format!("{:?}", Secret(b"hunter2".to_vec()));
        assert_eq!(shown, "Secret(7 bytes)");
    }
}
