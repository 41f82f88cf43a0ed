//! A small XFS file system in a file. Needs root and xfsprogs.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::NamedTempFile;

/// Room for the file system, a new node and a copy of its files, in bytes.
const IMAGE_BYTES: u64 = 400 << 20;

/// A mounted file system. Dropping it unmounts it.
pub(crate) struct LoopDisk {
    image: NamedTempFile,
    root: PathBuf,
}

impl LoopDisk {
    /// Makes a file system that can share blocks, and mounts it at `root`.
    pub(crate) fn new(root: &Path) -> Self {
        let image = NamedTempFile::new().expect("a temporary file");
        image.as_file().set_len(IMAGE_BYTES).expect("it can grow");
        run(Command::new("mkfs.xfs")
            .args(["-q", "-m", "reflink=1"])
            .arg(image.path()));
        fs::create_dir_all(root).expect("the mount point can be made");
        let disk = Self {
            image,
            root: root.to_owned(),
        };
        disk.mount();
        disk
    }

    fn mount(&self) {
        run(Command::new("mount")
            .args(["-o", "loop"])
            .args([self.image.path(), &self.root]));
    }

    /// Drops all that is not synced, and mounts the file system again. No process may use it.
    pub(crate) fn cut_power(&self) {
        run(Command::new("xfs_io")
            .args(["-x", "-c", "shutdown"])
            .arg(&self.root));
        run(Command::new("umount").arg(&self.root));
        self.mount();
    }

    /// Returns the free space in bytes.
    pub(crate) fn free_bytes(&self) -> u64 {
        let space = rustix::fs::statvfs(&self.root).expect("it is mounted");
        space.f_bavail * space.f_frsize
    }

    /// Writes a file until not one more block fits.
    pub(crate) fn fill(&self) {
        let mut file = File::create(self.root.join("filler")).expect("there is room for a name");
        for part in [vec![1; 1 << 20], vec![1; 4 << 10]] {
            let error = loop {
                if let Err(error) = file.write_all(&part) {
                    break error;
                }
            };
            assert_eq!(error.kind(), ErrorKind::StorageFull);
            file.sync_all().expect("the written blocks were reserved");
        }
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // Lazily, because the server that uses it may be dropped later.
        let _ = Command::new("umount").arg("-l").arg(&self.root).status();
    }
}

/// Runs a command that must succeed.
pub(crate) fn run(command: &mut Command) {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {output:?}");
}
