//! Finds the files that the unit's server will read at its next start.
//!
//! Handles: *paths that only the service has.* It reads its folder through a bind mount, and its
//! credentials as copies from its last start. Both are traced to their sources.
//!
//! Handles: *a file that root can read, and the service cannot.* Any other file is tried as the
//! service's user. systemd reads credentials as root, and our unit corrects the modes in its mount.
//!
//! Handles: *a link that leads out of the service's reach,* as certbot's do. A path is resolved one
//! step at a time, as the kernel would for the service, and each step is checked.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use ticketing_server::input::value;

const CREDENTIALS: &str = "/run/credentials/ticketing.service";

/// The folder whose modes our unit corrects before each start.
pub(super) const NODE_FOLDER: &str = "/etc/ticketing/node";

const ADVICE: &str = "copy the file into /etc/ticketing/node, and name it by a relative path";

/// The number of links that Linux follows in one path.
const LINKS_MAX: usize = 40;

/// The state of a dynamic user, which the service reaches although others cannot.
const PRIVATE_STATE: &str = "/var/lib/private";

/// Stands in for a dynamic user, who owns no files either.
const NOBODY: u32 = 65_534;

/// Fails if our unit would refuse the node's folder, because its parent does not protect it.
pub(super) fn check_node_folder() -> Result<(), String> {
    match [NODE_FOLDER, "/etc/ticketing"].map(|path| Path::new(path).canonicalize()) {
        [Ok(folder), Ok(parent)] if !folder.starts_with(&parent) => Err(format!(
            "{NODE_FOLDER} is a link out of /etc/ticketing, which would expose its secrets: move \
             the folder there"
        )),
        _ => Ok(()),
    }
}

/// The file system as the service sees it.
pub(super) struct ServiceView {
    directory: PathBuf,
    /// Paths in the service, each with its source. A later one overrides an earlier one.
    sources: Vec<(PathBuf, PathBuf)>,
    hidden: Vec<Hidden>,
    account: Option<Account>,
}

/// A path whose content the unit's sandbox hides.
pub(super) struct Hidden {
    path: PathBuf,
    property: &'static str,
    /// True if it is replaced by an empty folder, into which others can be mounted.
    allows_binds: bool,
}

impl Hidden {
    pub(super) fn new(path: &str, property: &'static str, allows_binds: bool) -> Self {
        let path = unit_path(path);
        let path = path.canonicalize().unwrap_or(path);
        Self {
            path,
            property,
            allows_binds,
        }
    }
}

/// Removes the marks that systemd puts before a path, such as for one that may be missing.
fn unit_path(text: &str) -> PathBuf {
    Path::new("/").join(text.trim_start_matches(['-', '!', '+']))
}

impl ServiceView {
    /// A bind is `SOURCE:TARGET:OPTIONS`, and a credential is `NAME:SOURCE`.
    pub(super) fn new<'a>(
        directory: &str,
        binds: impl Iterator<Item = &'a str>,
        credentials: impl Iterator<Item = &'a str>,
        hidden: Vec<Hidden>,
        account: Option<Account>,
    ) -> Self {
        let binds = binds.filter_map(|bind| {
            let mut parts = bind.split(':').map(unit_path);
            let source = parts.next()?;
            Some((parts.next()?, source))
        });
        let credentials = credentials.filter_map(|credential| {
            let (name, source) = credential.trim().split_once(":/")?;
            Some((Path::new(CREDENTIALS).join(name), unit_path(source)))
        });
        Self {
            directory: unit_path(directory),
            sources: binds.chain(credentials).collect(),
            hidden,
            account,
        }
    }

    /// Returns where this process finds the file that the service knows as `path`.
    pub(super) fn find(&self, path: &str) -> Result<PathBuf, String> {
        let mut rest = self.directory.join(value::path(path.into())?);
        let (mut reached, mut links) = (PathBuf::new(), 0);
        loop {
            let mut steps = rest.components();
            match steps.next() {
                None => return Ok(self.source(&reached)),
                Some(Component::ParentDir) => _ = reached.pop(),
                Some(Component::CurDir) => {}
                Some(step) => reached.push(step),
            }
            rest = steps.as_path().to_owned();
            let whole = PathBuf::from_iter(reached.iter().chain(&rest));
            if whole.starts_with(CREDENTIALS) {
                return Ok(self.source(&whole));
            }
            let fail = |why: String| match links {
                0 => why,
                _ => format!("it is a link to {}, and {why}", whole.display()),
            };
            let source = self.source(&reached);
            let leads_to_mount = self
                .sources
                .iter()
                .any(|(inside, _)| inside.starts_with(&reached));
            // systemd itself follows a link that is the source of a mount.
            let is_mount = self.sources.iter().any(|(inside, _)| *inside == reached);
            if let Some(hidden) = self.hiding(&reached) {
                if hidden.allows_binds && leads_to_mount {
                    continue;
                }
                let (property, path) = (hidden.property, hidden.path.display());
                return Err(fail(format!(
                    "{property} hides {path} from the service: {ADVICE}"
                )));
            } else if !is_mount && let Ok(target) = source.read_link() {
                links += 1;
                if links > LINKS_MAX {
                    return Err("its links form a loop".to_owned());
                }
                reached.pop();
                rest = target.join(rest);
            } else if self.is_denied(&reached, &source) {
                return Err(fail(format!(
                    "the service's user may not read it, because of the permissions of {}: \
                     {ADVICE}",
                    source.display()
                )));
            } else if links > 0 && !leads_to_mount && matches!(source.try_exists(), Ok(false)) {
                // Without a link, the check of the setting reports this.
                return Err(fail("the service finds nothing there".to_owned()));
            }
        }
    }

    /// Returns the innermost mount that contains a path of the service.
    fn mount(&self, path: &Path) -> Option<&(PathBuf, PathBuf)> {
        let mounts = self
            .sources
            .iter()
            .filter(|(inside, _)| path.starts_with(inside));
        mounts.max_by_key(|(inside, _)| inside.iter().count())
    }

    fn source(&self, path: &Path) -> PathBuf {
        match self.mount(path) {
            Some((inside, source)) => source
                .iter()
                .chain(path.iter().skip(inside.iter().count()))
                .collect(),
            None => path.to_owned(),
        }
    }

    fn hiding(&self, path: &Path) -> Option<&Hidden> {
        self.hidden.iter().find(|hidden| {
            let is_mounted = self
                .mount(path)
                .is_some_and(|(inside, _)| inside.starts_with(&hidden.path));
            path.starts_with(&hidden.path) && !(hidden.allows_binds && is_mounted)
        })
    }

    fn is_denied(&self, path: &Path, source: &Path) -> bool {
        let is_corrected = self
            .mount(path)
            .is_some_and(|(_, from)| from == Path::new(NODE_FOLDER));
        let is_exempt = is_corrected || path.starts_with(PRIVATE_STATE);
        !is_exempt
            && self
                .account
                .as_ref()
                .is_some_and(|one| one.is_denied(source))
    }
}

/// The user that the service runs as.
pub(super) struct Account {
    user: u32,
    groups: Vec<u32>,
}

impl Account {
    /// Looks a user up. As in systemd, one that exists is preferred to a dynamic one.
    pub(super) fn find(name: &str, more_groups: &[String], is_dynamic: bool) -> Option<Self> {
        let ids = |flag: &str| {
            let printed = Command::new("id").args([flag, "--", name]).output().ok()?;
            let text = String::from_utf8(printed.stdout).ok()?;
            let ids = Vec::from_iter(text.split_whitespace().flat_map(str::parse::<u32>));
            (!ids.is_empty()).then_some(ids)
        };
        let existing = ids("-u")
            .zip(ids("-G"))
            .map(|(user, groups)| (user[0], groups));
        let (user, mut groups) = existing.or(is_dynamic.then(|| (NOBODY, vec![NOBODY])))?;
        let group_id = |name: &String| {
            let printed = Command::new("getent")
                .args(["group", "--", name])
                .output()
                .ok()?;
            let text = String::from_utf8(printed.stdout).ok()?;
            text.split(':').nth(2).unwrap_or(name).parse::<u32>().ok()
        };
        groups.extend(more_groups.iter().filter_map(group_id));
        Some(Self { user, groups })
    }

    /// Asks the kernel, so that ACLs count. Returns false if this process may not change its user.
    fn is_denied(&self, path: &Path) -> bool {
        let permission = match path.metadata() {
            Ok(found) if found.is_dir() => "-x",
            Ok(found) if found.is_file() => "-r",
            _ => return false,
        };
        self.groups.iter().all(|&group| {
            // Passing it open skips the folders above it, as a bind mount does.
            let Ok(file) = File::open(path) else {
                return false;
            };
            let mut test = Command::new("test");
            test.args([permission, "/proc/self/fd/0"])
                .stdin(file)
                .uid(self.user)
                .gid(group);
            test.status().is_ok_and(|status| status.code() == Some(1))
        })
    }
}
