//! The variables that systemd gives to the node on this machine.
//!
//! systemd is asked for them, so a drop-in that moves the data directory is honoured. A guess could
//! restore a backup into a directory that the node never reads.

mod environment_file;
mod files;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use ticketing_server::config::{
    Config, PEER_TLS, SETTINGS, Setting, Source, check_near_misses, check_variables,
    from_variables, is_own_variable, overridden_variables,
};
use ticketing_server::input::text;
use ticketing_server::logging::LogFilter;

use crate::cli::error::CliError;
use files::{Account, Hidden, NODE_FOLDER, ServiceView};

const BY_HAND: &str = "pass the node's settings as flags or variables";

/// The properties of `ticketing.service`, as `systemctl show` prints them.
pub(super) struct Unit(String);

/// The environment of the unit's server.
#[derive(Debug, Default)]
pub(super) struct Variables {
    values: BTreeMap<String, String>,
    /// The environment files that were read.
    pub(super) files: Vec<String>,
    /// An environment file without which systemd does not start the unit.
    missing_file: Option<String>,
    /// A sentence for each line of those files that names a setting, and that systemd drops.
    dropped_lines: Vec<String>,
}

impl Unit {
    /// Asks systemd. The error says why there is no unit.
    pub(super) fn read() -> Result<Self, String> {
        Self::parse(systemctl("show")?)
    }

    fn parse(shown: String) -> Result<Self, String> {
        let unit = Self(shown);
        match unit.property("LoadState") {
            "loaded" => Ok(unit),
            _ => Err("systemd has not loaded it".to_owned()),
        }
    }

    /// Returns false for a unit that was merely installed along with the command line.
    pub(super) fn is_in_use(&self) -> bool {
        self.property("UnitFileState") == "enabled" || self.property("ActiveState") != "inactive"
    }

    fn property(&self, name: &'static str) -> &str {
        assigned(&self.0, name).next().unwrap_or_default()
    }

    fn list(&self, name: &'static str) -> Vec<String> {
        let all = assigned(&self.0, name).flat_map(words);
        all.filter(|word| !word.is_empty()).collect()
    }

    /// Reads the variables. Fails if a flag overrides one of the `needed` settings.
    pub(super) fn variables(&self, needed: &[&Setting]) -> Result<Variables, String> {
        let has_flag = |line: &str| {
            needed
                .iter()
                .any(|one| line.contains(&Source::Flag.name(one)))
        };
        if assigned(&self.0, "ExecStart").any(has_flag) {
            return Err("its ExecStart has flags that override its variables".to_owned());
        }
        for name in ["RootDirectory", "RootImage"] {
            if !self.property(name).is_empty() {
                return Err(format!("this command cannot follow its {name}: {BY_HAND}"));
            }
        }
        if self
            .list("PassEnvironment")
            .iter()
            .any(|name| is_own_variable(name))
        {
            return Err(format!(
                "this command cannot follow its PassEnvironment: {BY_HAND}"
            ));
        }
        let mut variables = Variables::default();
        for word in self.list("Environment") {
            if let Some((name, value)) = word.split_once('=') {
                variables.values.insert(name.to_owned(), value.to_owned());
            }
        }
        // As in systemd, the files override `Environment`, and a later file an earlier one.
        for line in assigned(&self.0, "EnvironmentFiles") {
            let (pattern, options) = line.rsplit_once(" (").unwrap_or((line, ""));
            let count_before = variables.files.len();
            for path in environment_file::expand(pattern)? {
                if let Some(content) = environment_file::read(&path)? {
                    variables.values.extend(content.assignments);
                    let dropped = content.dropped.iter().map(|line| format!("{path}, {line}"));
                    variables.dropped_lines.extend(dropped);
                    variables.files.push(path);
                }
            }
            if variables.files.len() == count_before && options.contains("ignore_errors=no") {
                variables.missing_file = Some(pattern.to_owned());
            }
        }
        let unset = self.list("UnsetEnvironment");
        variables.values.retain(|name, value| {
            !unset.contains(name) && !unset.contains(&format!("{name}={value}"))
        });
        Ok(variables)
    }

    /// Reads the variables for a check of all settings, with paths that this process can open.
    pub(super) fn all_variables(&self) -> Result<Variables, String> {
        // A wrapper or an argument could change any setting.
        if assigned(&self.0, "ExecStart").any(|line| !line.contains("ticketing serve ;")) {
            return Err(
                "its ExecStart is not a plain `ticketing serve`: give this command the \
                        same flags and variables"
                    .to_owned(),
            );
        }
        let mut variables = self.variables(&[])?;
        if let Some(path) = &variables.missing_file {
            return Err(format!("its EnvironmentFile {path} is missing"));
        }
        if self.property("BindReadOnlyPaths").contains(NODE_FOLDER) {
            files::check_node_folder()?;
        }
        let view = self.view(&systemctl("cat")?);
        let peer_tls = variables.value(PEER_TLS).unwrap_or_default();
        let is_peer_tls_off = text::clean(&peer_tls).eq_ignore_ascii_case("off");
        for setting in SETTINGS.iter().filter(|one| one.placeholder() == "FILE") {
            if is_peer_tls_off && setting.flag.starts_with(PEER_TLS.flag) {
                continue;
            }
            if let Some((source, path)) = variables.lookup(setting) {
                let name = source.name(setting);
                let found = view
                    .find(&path)
                    .map_err(|why| format!("{name} is {path:?}: {why}"))?;
                variables.values.insert(name, found.display().to_string());
            }
        }
        Ok(variables)
    }

    /// Takes the credentials from `unit_files`, because `systemctl show` cannot print them.
    fn view(&self, unit_files: &str) -> ServiceView {
        let binds = ["BindPaths", "BindReadOnlyPaths"].map(|name| self.property(name));
        let groups = [self.list("Group"), self.list("SupplementaryGroups")].concat();
        let ignores_modes = self.property("AmbientCapabilities").contains("cap_dac_");
        let is_dynamic = self.property("DynamicUser") == "yes";
        ServiceView::new(
            self.property("WorkingDirectory"),
            binds.into_iter().flat_map(str::split_whitespace),
            assigned(unit_files, "LoadCredential"),
            self.hidden_paths(),
            Account::find(self.property("User"), &groups, is_dynamic).filter(|_| !ignores_modes),
        )
    }

    fn hidden_paths(&self) -> Vec<Hidden> {
        let mut hidden = Vec::new();
        for (property, paths) in [
            ("ProtectHome", &["/home", "/root", "/run/user"][..]),
            ("PrivateTmp", &["/tmp", "/var/tmp"]),
        ] {
            let value = self.property(property);
            if !["", "no", "read-only"].contains(&value) {
                let allows_binds = (property, value) != ("ProtectHome", "yes");
                hidden.extend(
                    paths
                        .iter()
                        .map(|path| Hidden::new(path, property, allows_binds)),
                );
            }
        }
        for (property, allows_binds) in
            [("InaccessiblePaths", false), ("TemporaryFileSystem", true)]
        {
            for entry in self.list(property) {
                let path = entry.split(':').next().unwrap_or_default();
                hidden.push(Hidden::new(path, property, allows_binds));
            }
        }
        hidden
    }
}

impl Variables {
    fn get(&self, name: &str) -> Option<String> {
        self.values.get(name).cloned()
    }

    /// Returns the value that the node would use, with its source.
    pub(super) fn lookup(&self, setting: &Setting) -> Option<(Source, String)> {
        from_variables(setting, |name| self.get(name))
    }

    /// Returns the value that the node would use.
    pub(super) fn value(&self, setting: &Setting) -> Option<String> {
        self.lookup(setting).map(|(_, value)| value)
    }

    /// Checks all settings, as the node does at its start, and that all of them reach it.
    pub(super) fn resolve(&self) -> Result<Config, CliError> {
        if !self.dropped_lines.is_empty() {
            return Err(CliError::usage(self.dropped_lines.join("; ")));
        }
        check_variables(
            self.values
                .iter()
                .map(|(name, value)| (name.into(), value.into())),
        )?;
        check_near_misses(&self.values, &|setting| self.lookup(setting))?;
        let mut config = Config::resolve(&|setting| self.lookup(setting))?;
        let filter = LogFilter::parse(&self.get("RUST_LOG").unwrap_or_default());
        let overridden = overridden_variables(|name| self.get(name));
        config.warnings.extend(overridden.chain(filter.warnings));
        Ok(config)
    }
}

fn systemctl(verb: &str) -> Result<String, String> {
    let printed = Command::new("systemctl")
        .args([verb, "ticketing.service"])
        .output()
        .map_err(|error| format!("cannot run systemctl: {error}"))?;
    Ok(String::from_utf8_lossy(&printed.stdout).into_owned())
}

/// Returns the value of each line `name=VALUE`.
fn assigned<'a>(text: &'a str, name: &'static str) -> impl Iterator<Item = &'a str> {
    text.lines()
        .filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='))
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
    use std::fs;

    use super::*;
    use ticketing_server::config::{CLUSTER_PEERS, CLUSTER_SELF, DATA_DIR};

    #[test]
    fn variables_override_each_other_as_in_systemd_and_the_server() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let content = "CLUSTER_SELF = \"b:1\"\n#CLUSTER_SELF=c:1\nCLUSTER_PEERS=a:1,\\\nb:1\n\
                       TICKETING_CLUSTER_PEERS=\nDATA_DIR=/short\n";
        fs::write(&file, content).unwrap();
        let unit = Unit::parse(format!(
            "Environment=\"TICKETING_DATA_DIR=/my \\$disk\" CLUSTER_SELF=a:1\n\
             EnvironmentFiles={0}.missing (ignore_errors=yes)\n\
             EnvironmentFiles={0} (ignore_errors=yes)\nLoadState=loaded\n",
            file.path().display()
        ));
        let unit = unit.unwrap().variables(&[]).unwrap();
        let values = [DATA_DIR, CLUSTER_SELF, CLUSTER_PEERS].map(|one| unit.value(one).unwrap());
        assert_eq!(values, ["/my $disk", "b:1", "a:1,b:1"]);
    }

    #[test]
    fn a_unit_that_is_missing_or_has_flags_is_not_used() {
        let error = |shown: &str| {
            let unit = Unit::parse(shown.to_owned());
            unit.and_then(|unit| unit.variables(&[DATA_DIR]))
                .unwrap_err()
        };
        assert!(error("LoadState=not-found").contains("not loaded"));
        assert!(error("LoadState=loaded\nExecStart={ serve --data-dir /d }").contains("flags"));
    }
}
