//! Reads single settings, each checked against its row of the table.
//!
//! Values arrive as text together with where they came from, so that a bad one is named the way its
//! author wrote it: one line with the flag or variable, the value and what is allowed. Nothing is
//! clamped.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use support::reloadable::Reloadable;
use support::secret::Secret;

use super::settings::{ALLOW_READABLE_SECRETS, PREFIX, SETTINGS, Setting, SettingValue};
use crate::input::duration::{self, Unit};
use crate::input::secrets::{self, WrittenSecret};
use crate::input::{placeholder, text, value};
use crate::reload::{CertificateFile, Loaded, WatchedFiles};

/// Shortest token, or secret of a cluster, that is accepted beyond loopback, in bytes.
pub(super) const SECRET_BYTES_MIN: usize = 16;

/// Most secrets of one kind that are valid at a time: a new one and the one that it replaces.
const SECRETS_MAX: usize = 2;

/// Where a value came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The command line.
    Flag,
    /// The environment, under the name that begins with `TICKETING_`.
    PrefixedEnvironment,
    /// The environment, under the short name.
    Environment,
}

impl Source {
    /// Returns the name of a setting as its author wrote it.
    pub fn name(self, setting: &Setting) -> String {
        match self {
            Self::Flag => format!("--{}", setting.flag),
            Self::PrefixedEnvironment => format!("{PREFIX}{}", setting.env),
            Self::Environment => setting.env.to_owned(),
        }
    }
}

/// A setting that stops the start: one line that names it, its value and what is allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(super) String);

/// Returns the value that was set, and where; flag before environment.
pub type Lookup<'a> = &'a dyn Fn(&Setting) -> Option<(Source, String)>;

/// Reads settings and words the errors about them.
pub(super) struct Reader<'a> {
    lookup: Lookup<'a>,
    /// The files behind the values that [`reloadable`](Self::reloadable) has made.
    pub(super) watched: RefCell<Vec<WatchedFiles>>,
    /// The certificates that were read.
    pub(super) certificates: RefCell<Vec<CertificateFile>>,
    /// A line about each value that is allowed but probably not meant.
    pub(super) warnings: RefCell<Vec<String>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(lookup: Lookup<'a>) -> Self {
        Self {
            lookup,
            watched: RefCell::default(),
            certificates: RefCell::default(),
            warnings: RefCell::default(),
        }
    }

    /// Makes a value with `read`: now, and again whenever a file changes that one of the settings
    /// `files` names. So a running server takes exactly what it would start with.
    pub(super) fn reloadable<T: Send + Sync + 'static>(
        &self,
        files: &[&Setting],
        read: impl Fn(&Reader<'_>) -> Result<T, ConfigError> + Send + Sync + 'static,
    ) -> Result<Reloadable<T>, ConfigError> {
        let paths = files.iter().filter_map(|file| self.path(file).transpose());
        let paths = paths.collect::<Result<Vec<_>, _>>()?;
        if paths.is_empty() {
            return read(self).map(Reloadable::from);
        }
        let given = SETTINGS.iter().map(|one| (one.flag, (self.lookup)(one)));
        let given: BTreeMap<_, _> = given.collect();
        let load = move || {
            let lookup = |setting: &Setting| given[setting.flag].clone();
            let reader = Reader::new(&lookup);
            Ok(Loaded {
                value: read(&reader).map_err(|error| error.0)?,
                certificates: reader.certificates.take(),
                warnings: reader.warnings.take(),
            })
        };
        let name = self.names_given(files).join(" ");
        let (files, value) = WatchedFiles::load(name, paths, load).map_err(ConfigError)?;
        self.warnings
            .borrow_mut()
            .extend_from_slice(files.warnings());
        self.watched.borrow_mut().push(files);
        Ok(value)
    }

    /// Returns the path of a file with secrets, unless all users may read or write it. Its group
    /// may: that is how Kubernetes and systemd hand secrets to a service.
    pub(super) fn secret_path(&self, setting: &Setting) -> Result<Option<PathBuf>, ConfigError> {
        let path = self.path(setting)?;
        // The caller says why a file can't be read.
        let file = path.as_ref().and_then(|path| path.metadata().ok());
        let mode = file
            .filter(|file| file.is_file())
            .map_or(0, |file| file.mode() & 0o777);
        if !self.switch(ALLOW_READABLE_SECRETS)? && mode & 0o006 != 0 {
            let allowed = format_args!(
                "its mode is {mode:04o}, so it is open to every user who can enter its folder. In \
                 /etc/ticketing/node, the systemd unit needs that mode and protects the folder: \
                 set --allow-readable-secrets. Elsewhere, give the file to the server's user, and \
                 run `chmod o= FILE` (in Kubernetes, give the volume `defaultMode: 0440` and the \
                 pod an `fsGroup`)"
            );
            return Err(self.refuse(setting, allowed));
        }
        Ok(path)
    }

    /// Returns the value without the blanks and quotes around it.
    pub(super) fn given(&self, setting: &Setting) -> Option<String> {
        self.literal(setting)
            .map(|value| text::clean(&value).to_owned())
    }

    fn literal(&self, setting: &Setting) -> Option<String> {
        (self.lookup)(setting).map(|(_, value)| value)
    }

    /// Returns the names of those of `settings` that are given, as their author wrote them.
    pub(super) fn names_given(&self, settings: &[&Setting]) -> Vec<String> {
        let given = settings
            .iter()
            .filter_map(|setting| Some((self.lookup)(setting)?.0.name(setting)));
        given.collect()
    }

    pub(super) fn text(&self, setting: &Setting) -> String {
        self.given(setting)
            .unwrap_or_else(|| setting.default.to_owned())
    }

    pub(super) fn path(&self, setting: &Setting) -> Result<Option<PathBuf>, ConfigError> {
        let path = self.literal(setting).map(|path| value::path(path.into()));
        path.transpose()
            .map_err(|fault| self.refuse(setting, fault))
    }

    /// Adds a warning about a setting's value, which names it as an error would.
    pub(super) fn warn(&self, setting: &Setting, doubt: impl fmt::Display) {
        self.warnings
            .borrow_mut()
            .push(self.refuse(setting, doubt).0);
    }

    /// The error about a setting's value.
    pub(super) fn refuse(&self, setting: &Setting, allowed: impl fmt::Display) -> ConfigError {
        let (flag, env) = (setting.flag, setting.env);
        let Some((source, value)) = (self.lookup)(setting) else {
            return ConfigError(format!("--{flag} ({env}) is not set: {allowed}"));
        };
        let name = source.name(setting);
        ConfigError(match setting.value {
            SettingValue::Secret(_) => format!("{name} (value hidden): {allowed}"),
            _ => format!("{name} is {value:?}: {allowed}"),
        })
    }

    /// The error about a secret that anyone can guess, and that `exposure` lets others try.
    pub(super) fn refuse_placeholder(
        &self,
        setting: &Setting,
        fault: &str,
        exposure: &str,
    ) -> ConfigError {
        let allowed = format_args!(
            "{fault}, and {exposure} is beyond loopback: use a random value, such as from `openssl \
             rand -hex 16`"
        );
        self.refuse(setting, allowed)
    }

    /// A number within the bounds of its row, which must fit the type.
    pub(super) fn number<T: TryFrom<u64>>(&self, setting: &Setting) -> Result<T, ConfigError> {
        let SettingValue::Number(unit, bounds) = &setting.value else {
            panic!("{} is no number", setting.flag);
        };
        let text = self.text(setting);
        let number = match Unit::of_placeholder(unit) {
            Some(unit) if text.parse::<u64>().is_err() => {
                let count = duration::count(&text, unit, bounds);
                Some(count.map_err(|fault| self.refuse(setting, format_args!("{fault}")))?)
            }
            _ => text.parse::<u64>().ok(),
        };
        let number = number.filter(|number| bounds.contains(number));
        number
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| {
                let (min, max) = (bounds.start(), bounds.end());
                self.refuse(setting, format_args!("it must be {min} to {max}"))
            })
    }

    /// One of the words of its row.
    pub(super) fn choice(&self, setting: &Setting) -> Result<&'static str, ConfigError> {
        let SettingValue::Choice(words) = setting.value else {
            panic!("{} is no choice", setting.flag);
        };
        let text = self.text(setting);
        let word = words
            .split('|')
            .find(|word| word.eq_ignore_ascii_case(&text));
        word.ok_or_else(|| {
            let allowed = words.replace('|', " or ");
            self.refuse(setting, format_args!("it must be {allowed}"))
        })
    }

    pub(super) fn switch(&self, setting: &Setting) -> Result<bool, ConfigError> {
        value::switch(&self.text(setting)).map_err(|allowed| self.refuse(setting, allowed))
    }

    /// Returns the secret that is given directly or in a file, and which of the two settings it
    /// came from. A file may hold a second secret, for the time in which the first is introduced.
    /// An empty one when neither setting is there. `exposure` names what lets others try it from
    /// beyond loopback, if anything does.
    pub(super) fn secrets<'s>(
        &self,
        direct: &'s Setting,
        file: &'s Setting,
        exposure: Option<&str>,
    ) -> Result<(&'s Setting, Vec<Secret>), ConfigError> {
        let flag = format!("--{}", direct.flag);
        let literal = self.literal(direct);
        let given = literal
            .as_ref()
            .map(|text| (flag.as_str(), text.as_bytes()));
        let path = self.secret_path(file)?;
        let setting = if path.is_some() { file } else { direct };
        let read = secrets::read(given, path.as_deref());
        let read = read.map_err(|error| self.refuse(setting, error))?;
        if let Some(WrittenSecret { line, .. }) = read.found.get(SECRETS_MAX) {
            let allowed = format_args!(
                "the file must hold one or two lines besides comments, and line {line} is a third"
            );
            return Err(self.refuse(file, allowed));
        }
        for warning in read.warnings {
            self.warn(setting, warning);
        }
        let mut secrets = Vec::from_iter(read.found.into_iter().map(|secret| secret.clean));
        let mut texts = secrets.iter().flat_map(|secret| str::from_utf8(&secret.0));
        if let Some((fault, exposure)) = texts.find_map(placeholder::fault).zip(exposure) {
            return Err(self.refuse_placeholder(setting, &format!("the secret {fault}"), exposure));
        }
        if secrets.is_empty() {
            secrets.push(Secret::default());
        }
        Ok((setting, secrets))
    }
}

/// Returns the length of the shortest of these secrets in bytes.
pub(super) fn shortest(secrets: &[Secret]) -> usize {
    let lengths = secrets.iter().map(|secret| secret.0.len());
    lengths.min().unwrap_or(0)
}
