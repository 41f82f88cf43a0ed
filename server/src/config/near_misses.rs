//! Finds a variable that was meant to turn on TLS or a secret, and that no server reads.
//!
//! Handles: *a server that runs unprotected in silence,* because it was given `TLS_CERT_FILE` or
//! `AUTH_TOKENFILE`. These names have no prefix of this program, so they may also belong to
//! another. One is refused only if it is very close, and if the protection that it names is really
//! off.

use std::ffi::OsStr;

use strsim::damerau_levenshtein;

use super::reader::{ConfigError, Lookup};
use super::settings::{
    ADMIN_TLS, ADMIN_TOKEN, ADMIN_TOKEN_FILE, AUTH_TOKEN, AUTH_TOKEN_FILE, CLUSTER_SECRET,
    CLUSTER_SECRET_FILE, IDENTITIES_FILE, PEER_TLS, PEER_TLS_CA, PEER_TLS_CERT, PEER_TLS_KEY,
    Setting, TLS_CERT, TLS_KEY,
};

/// The settings for TLS and secrets. Any one of a group does the job of the others.
const PROTECTIONS: [&[&Setting]; 10] = [
    &[AUTH_TOKEN, AUTH_TOKEN_FILE, IDENTITIES_FILE],
    &[ADMIN_TOKEN, ADMIN_TOKEN_FILE],
    &[CLUSTER_SECRET, CLUSTER_SECRET_FILE],
    &[TLS_CERT],
    &[TLS_KEY],
    &[ADMIN_TLS],
    &[PEER_TLS],
    &[PEER_TLS_CERT],
    &[PEER_TLS_KEY],
    &[PEER_TLS_CA],
];

/// Other programs' words for the same thing, in the order in which they are replaced.
const SYNONYMS: [(&str, &str); 5] = [
    ("CERTIFICATE", "CERT"),
    ("CRT", "CERT"),
    ("PRIVATEKEY", "KEY"),
    ("FILEPATH", "FILE"),
    ("PATH", "FILE"),
];

/// First words that are one letter from ours, and mean something else.
const FOREIGN_WORDS: [&str; 9] = [
    "OAUTH", "XAUTH", "AUTH0", "AUTHN", "AUTHY", "AUTHZ", "DTLS", "MTLS", "HLS",
];

/// Refuses a variable that is a near miss of a setting for TLS or a secret, if that is not set.
/// Empty variables count as not set.
pub fn check_near_misses(
    variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    lookup: Lookup<'_>,
) -> Result<(), ConfigError> {
    let is_off = |group: &&[&Setting]| group.iter().all(|setting| lookup(setting).is_none());
    let fault = |name: &str| {
        let (group, meant) = nearest(name)?;
        let is_missed = is_off(&group) && name != meant.env;
        is_missed.then(|| {
            format!(
                "{name} is not a setting, and {0} is not set: rename it to {0}, or remove it from \
                 the server's environment",
                meant.env
            )
        })
    };
    let given = variables.into_iter();
    let given = given.filter(|(_, value)| !value.as_ref().is_empty());
    let mut faults = Vec::from_iter(given.filter_map(|(name, _)| fault(name.as_ref().to_str()?)));
    faults.sort();
    match faults.is_empty() {
        true => Ok(()),
        false => Err(ConfigError(faults.join("; "))),
    }
}

/// Returns true if a server without TLS or secrets would refuse a variable of this name.
pub fn is_near_miss(name: &str) -> bool {
    check_near_misses([(name, "set")], &|_| None).is_err()
}

/// Returns the setting that `name` is a spelling of, with its group. Its flag counts as a name too.
fn nearest(name: &str) -> Option<(&'static [&'static Setting], &'static Setting)> {
    let typed = letters(name);
    if FOREIGN_WORDS.iter().any(|word| typed.starts_with(word)) {
        return None;
    }
    let distance = |setting: &Setting| {
        let names = [setting.env, setting.flag].map(letters);
        let distances = names.iter().map(|known| {
            let (stem, with_file) = (known.trim_end_matches("FILE"), format!("{known}FILE"));
            // At the same distance, the name as it is comes before one with or without `FILE`.
            let [same, shorter, longer] =
                [known, stem, &with_file].map(|it| 2 * damerau_levenshtein(&typed, it));
            same.min(shorter + 1).min(longer + 1)
        });
        distances.min()
    };
    let settings = PROTECTIONS.iter();
    let settings = settings.flat_map(|group| group.iter().map(move |setting| (*group, *setting)));
    let near = settings.filter(|(_, setting)| distance(setting).is_some_and(|it| it / 2 <= 1));
    near.min_by_key(|(_, setting)| distance(setting))
}

/// Returns a name in capitals, without its separators and synonyms.
fn letters(name: &str) -> String {
    let name = name.replace(['_', '-', '.'], "").to_ascii_uppercase();
    (SYNONYMS.iter()).fold(name, |name, (other, own)| name.replace(other, own))
}

#[cfg(test)]
mod tests {
    use super::super::settings::SETTINGS;
    use super::*;

    #[test]
    fn each_near_miss_names_the_setting_that_was_meant() {
        for (typed, meant) in [
            ("TLS_CERT_FILE", "TLS_CERT"),
            ("TLS_CERTIFICATE_PATH", "TLS_CERT"),
            ("TLS_CRT", "TLS_CERT"),
            ("TLS_PRIVATE_KEY", "TLS_KEY"),
            ("tls_key", "TLS_KEY"),
            ("AUTH_TOKENFILE", "AUTH_TOKEN_FILE"),
            ("AUTH_TOKEN_PATH", "AUTH_TOKEN_FILE"),
            ("AUTH_TOKEN_FIEL", "AUTH_TOKEN_FILE"),
            ("AUTH_TOKENS", "AUTH_TOKEN"),
            ("ATUH_TOKEN", "AUTH_TOKEN"),
            ("IDENTITIES", "IDENTITIES_FILE"),
            ("ADMINTOKEN", "ADMIN_TOKEN"),
            ("CLUSTR_SECRET", "CLUSTER_SECRET"),
            ("PEER_TLS", "CLUSTER_PEER_TLS"),
            ("PEER_TLS_CA_FILE", "CLUSTER_PEER_TLS_CA"),
        ] {
            assert_eq!(nearest(typed).map(|it| it.1.env), Some(meant), "{typed}");
        }
    }

    #[test]
    fn settings_and_the_variables_of_other_programs_pass() {
        let others = "SSL_CERT_FILE SSL_CERT_DIR SSL_KEY_FILE SSLKEYLOGFILE TLS_CA OAUTH_TOKEN \
                      AUTH0_TOKEN MTLS_CERT NPM_AUTH_TOKEN IDENTITY_FILE DOCKER_TLS_VERIFY \
                      SSH_AUTH_SOCK ADMIN_URL TOKEN PATH";
        let names = others.split(' ').chain(SETTINGS.iter().map(|it| it.env));
        let variables = names.map(|name| (name, "x"));
        assert_eq!(check_near_misses(variables, &|_| None), Ok(()));
    }
}
