//! A FUSE mount that never answers. It needs `/dev/fuse`, and a machine of the test's own.
//!
//! A lookup whose request is still queued can be killed, as on a hard NFS mount. One whose request
//! was read cannot, as under an `sshfs` that has lost its server.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{getgid, getuid};

use super::{PATIENCE, eventually};

/// The kernel refuses to pass a request into a smaller buffer.
const REQUEST_BYTES_MAX: usize = 8192;

/// The mount. Dropping it fails all lookups that wait.
pub(crate) struct DeadMount {
    device: File,
    path: PathBuf,
}

impl DeadMount {
    /// Mounts it on `path`, which is created if it is missing.
    pub(crate) fn at(path: &Path) -> Self {
        fs::create_dir_all(path).expect("its parent is writable");
        let device = File::options().read(true).write(true).open("/dev/fuse");
        let device = device.expect("FUSE is available");
        let (user, group) = (getuid().as_raw(), getgid().as_raw());
        let mounted = Command::new("mount")
            .args(["-i", "-c", "-t", "fuse", "-o"])
            .arg(format!(
                "fd=0,rootmode=40000,user_id={user},group_id={group}"
            ))
            .args([Path::new("dead"), path])
            .stdin(device.try_clone().expect("a file handle can be copied"))
            .status();
        assert!(mounted.expect("mount is there").success());
        fcntl_setfl(&device, OFlags::NONBLOCK).expect("it is open");
        let path = path.to_owned();
        let mount = Self { device, path };
        // Only INIT gets a reply. Its header has the length, no error and the request's id, and its
        // body has the protocol version 7.22, no features and the smallest size of a write.
        let init = eventually("INIT", PATIENCE, || mount.take_request());
        let header = [&40_u32.to_ne_bytes()[..], &[0; 4], &init[8..16]].concat();
        let body = [7, 22, 0, 0, 0, 4096].map(u32::to_ne_bytes).concat();
        let written = (&mount.device).write_all(&[header, body].concat());
        written.expect("the kernel accepts the reply");
        mount
    }

    /// Reads a queued request, after which its sender cannot be killed.
    pub(crate) fn take_request(&self) -> Option<Vec<u8>> {
        let mut request = vec![0; REQUEST_BYTES_MAX];
        let length = (&self.device).read(&mut request).ok()?;
        request.truncate(length);
        Some(request)
    }
}

impl Drop for DeadMount {
    fn drop(&mut self) {
        // If it fails, the mount ends with the test's machine.
        let _ = Command::new("umount")
            .args(["-c", "-l"])
            .arg(&self.path)
            .status();
    }
}
