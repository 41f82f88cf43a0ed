//! The variables that systemd gives to the node on this machine.
//!
//! systemd is asked for them, so a drop-in that moves the data directory is honoured. A guess could
//! restore a backup into a directory that the node never reads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::config::{Setting, Source};
use crate::input::text;

/// The environment of `ticketing.service`.
#[derive(Debug)]
pub(super) struct Unit(BTreeMap<String, String>);

impl Unit {
    /// Asks systemd. The error says why the unit is of no help.
    pub(super) fn read() -> Result<Self, String> {
        let properties = "--property=LoadState,ExecStart,Environment,EnvironmentFiles";
        let shown = Command::new("systemctl")
            .args(["show", "ticketing.service", properties])
            .output()
            .map_err(|error| format!("cannot run systemctl: {error}"))?;
        Self::parse(&String::from_utf8_lossy(&shown.stdout))
    }

    fn parse(shown: &str) -> Result<Self, String> {
        let property = |name| {
            shown
                .lines()
                .filter_map(move |line| line.strip_prefix(name))
        };
        if property("LoadState=").next() != Some("loaded") {
            return Err("systemd has not loaded it".to_owned());
        }
        let flags = ["--data-dir", "--cluster-self", "--cluster-peers"];
        if property("ExecStart=").any(|line| flags.iter().any(|flag| line.contains(flag))) {
            return Err("its ExecStart has flags that override its variables".to_owned());
        }
        let mut unit = Self(BTreeMap::new());
        for line in property("Environment=") {
            words(line).iter().for_each(|word| unit.assign(word));
        }
        // As in systemd, the files override `Environment`, and a later file an earlier one.
        for line in property("EnvironmentFiles=") {
            let (path, _) = line.rsplit_once(" (").unwrap_or((line, ""));
            let content = match fs::read_to_string(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(format!("cannot read {path}: run this as root"));
                }
                read => read.map_err(|error| format!("cannot read {path}: {error}"))?,
            };
            for line in content.replace("\\\n", "").lines() {
                unit.assign(line);
            }
        }
        Ok(unit)
    }

    /// A comment gets a name that begins with `#`, which is never looked up.
    fn assign(&mut self, assignment: &str) {
        if let Some((name, value)) = assignment.split_once('=') {
            let value = text::clean(value).to_owned();
            self.0.insert(text::trim(name).to_owned(), value);
        }
    }

    /// Returns the value that the node would use.
    pub(super) fn value(&self, setting: &Setting) -> Option<String> {
        let names = [Source::PrefixedEnvironment, Source::Environment].map(|one| one.name(setting));
        let mut values = names.iter().filter_map(|name| self.0.get(name));
        values.find(|value| !value.is_empty()).cloned()
    }
}

/// Splits a list of `systemctl show`, which quotes the words that have special characters.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' => word.extend(characters.next()),
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            other => word.push(other),
        }
    }
    words.push(word);
    words
}

/// Returns the directory that the unit will find at `dir`. With `DynamicUser`, that is a link into
/// `/var/lib/private`. If one of the two was deleted, systemd makes it again at the next start.
pub(super) fn state_directory(dir: PathBuf) -> PathBuf {
    let Ok(name) = dir.strip_prefix("/var/lib") else {
        return dir;
    };
    let private = Path::new("/var/lib/private").join(name);
    let is_half_deleted = !dir.exists() && (dir.is_symlink() || private.exists());
    if is_half_deleted { private } else { dir }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{CLUSTER_PEERS, CLUSTER_SELF, DATA_DIR};

    #[test]
    fn variables_override_each_other_as_in_systemd_and_the_server() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let content = "CLUSTER_SELF = \"b:1\"\n#CLUSTER_SELF=c:1\nCLUSTER_PEERS=a:1,\\\nb:1\n\
                       TICKETING_CLUSTER_PEERS=\nDATA_DIR=/short\n";
        fs::write(&file, content).unwrap();
        let unit = Unit::parse(&format!(
            "Environment=\"TICKETING_DATA_DIR=/my \\$disk\" CLUSTER_SELF=a:1\n\
             EnvironmentFiles={0}.missing (ignore_errors=yes)\n\
             EnvironmentFiles={0} (ignore_errors=yes)\nLoadState=loaded\n",
            file.path().display()
        ));
        let unit = unit.unwrap();
        let values = [DATA_DIR, CLUSTER_SELF, CLUSTER_PEERS].map(|one| unit.value(one).unwrap());
        assert_eq!(values, ["/my $disk", "b:1", "a:1,b:1"]);
    }

    #[test]
    fn a_unit_that_is_missing_or_has_flags_is_not_used() {
        let error = |shown| Unit::parse(shown).unwrap_err();
        assert!(error("LoadState=not-found").contains("not loaded"));
        assert!(error("LoadState=loaded\nExecStart={ serve --data-dir /d }").contains("flags"));
    }
}
