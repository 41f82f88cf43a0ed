//! A client's settings from the environment variables that the command line reads.

use std::ffi::OsString;

use crate::api::client::DEV_ADDRESSES;
use crate::connection::credentials::{file_source, read_token};
use crate::{Client, ClientBuilder, Error, input};

impl ClientBuilder {
    /// Returns settings from the same variables as the command line. An empty one counts as unset.
    /// Whitespace and one pair of quotes around a value are ignored.
    ///
    /// | variable | meaning |
    /// |---|---|
    /// | `TICKETING_ADDRS` | `host:port` of the nodes, with commas; else those of `ticketing dev` |
    /// | `TICKETING_AUTH_TOKEN` | the auth token |
    /// | `TICKETING_AUTH_TOKEN_FILE` | or a [`token_file`](Self::token_file) |
    /// | `TICKETING_CA` | a PEM file of certificate authorities; turns TLS on, and is reread after a failed check |
    /// | `TICKETING_FOLLOW` | `true` or `false` for [`follow_leader`](Self::follow_leader) |
    ///
    /// # Errors
    ///
    /// [`Error::InvalidInput`], which names the variable.
    pub fn from_env() -> Result<Self, Error> {
        from_variables(|name| std::env::var_os(name))
    }
}

/// Reads the settings through `lookup`, which tests replace. An empty variable counts as unset.
fn from_variables(lookup: impl Fn(&str) -> Option<OsString>) -> Result<ClientBuilder, Error> {
    let variable = |name: &str| match lookup(name).map(OsString::into_string) {
        None => Ok(None),
        Some(Ok(value)) => {
            Ok(Some(input::clean(&value).to_owned()).filter(|value| !value.is_empty()))
        }
        Some(Err(_)) => Err(invalid(name, "it is not UTF-8")),
    };
    let mut builder = match variable("TICKETING_ADDRS")? {
        Some(list) => Client::builder().addresses(input::list(&list)),
        None => Client::builder().addresses(DEV_ADDRESSES),
    };

    let (direct, file) = ("TICKETING_AUTH_TOKEN", "TICKETING_AUTH_TOKEN_FILE");
    // Unlike the other values, a token need not be text.
    let token = lookup(direct).map(|value| input::clean_token(value.as_encoded_bytes()).to_vec());
    match (token.filter(|token| !token.is_empty()), variable(file)?) {
        (Some(_), Some(_)) => return Err(invalid(file, format!("{direct} is set, too"))),
        (Some(token), None) => builder = builder.token(token),
        (None, Some(path)) => {
            let token = read_token(path.as_ref()).map_err(|fault| invalid(file, fault))?;
            builder = builder.token(token);
            builder.auth_token.source = Some(file_source(path.into(), read_token));
        }
        (None, None) => {}
    }
    if let Some(path) = variable("TICKETING_CA")? {
        builder = trust(builder, &path).map_err(|fault| invalid("TICKETING_CA", fault))?;
    }
    let follow = variable("TICKETING_FOLLOW")?.map(|value| value.to_ascii_lowercase());
    match follow.as_deref() {
        Some("true" | "1" | "yes" | "on") => Ok(builder.follow_leader(true)),
        Some("false" | "0" | "no" | "off") => Ok(builder.follow_leader(false)),
        None => Ok(builder),
        Some(_) => Err(invalid("TICKETING_FOLLOW", "it must be true or false")),
    }
}

/// Trusts the certificate authorities in the file at `path`, which is read again after a refusal.
#[cfg(feature = "tls-no-provider")]
fn trust(builder: ClientBuilder, path: &str) -> Result<ClientBuilder, String> {
    let mut builder = builder.tls(crate::Tls::read(path.as_ref())?);
    builder.tls.source = Some(file_source(path.into(), crate::Tls::read));
    Ok(builder)
}

#[cfg(not(feature = "tls-no-provider"))]
fn trust(_: ClientBuilder, _: &str) -> Result<ClientBuilder, String> {
    Err("this program was built without the client's feature `tls`".into())
}

fn invalid(name: &str, fault: impl std::fmt::Display) -> Error {
    Error::InvalidInput(format!("{name}: {fault}"))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::path::Path;

    use super::*;

    fn settings(variables: &[(&str, &str)]) -> Result<String, String> {
        let lookup = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| value.into())
        };
        let builder = from_variables(lookup).map_err(|error| error.to_string())?;
        Ok(format!("{builder:?}"))
    }

    #[test]
    fn variables_are_read_as_people_write_them() {
        assert!(
            settings(&[("TICKETING_ADDRS", " ")])
                .unwrap()
                .contains("127.0.0.1:5227")
        );
        let read = settings(&[
            ("TICKETING_ADDRS", "\"a:1, b:2,\"\r"),
            ("TICKETING_FOLLOW", "True"),
        ]);
        let read = read.unwrap();
        assert!(read.contains(r#"["a:1", "b:2"]"#) && read.contains("follow_leader: Some(true)"));
    }

    fn percent_decoded(text: &str) -> Vec<u8> {
        let mut parts = text.split('%');
        let mut bytes = Vec::from(parts.next().unwrap());
        for part in parts {
            bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
            bytes.extend(&part.as_bytes()[2..]);
        }
        bytes
    }

    fn with_variable(name: &str, value: impl AsRef<OsStr>) -> Option<ClientBuilder> {
        from_variables(|asked| (asked == name).then(|| value.as_ref().into())).ok()
    }

    /// Returns the token of a file, which its first read and a later one must agree on.
    fn token_of_file(contents: &[u8]) -> Option<Vec<u8>> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let setting = || Some(with_variable("TICKETING_AUTH_TOKEN_FILE", file.path())?.auth_token);
        std::fs::write(&file, "old").unwrap();
        let reread = setting().unwrap().source.unwrap();
        std::fs::write(&file, contents).unwrap();
        let token = setting().and_then(|setting| setting.value);
        assert_eq!(reread(), token);
        token
    }

    /// Returns what the client makes of a shared example, or `None` for an error.
    fn read_example(kind: &str, input: &[u8]) -> Option<Vec<u8>> {
        let with = |name| with_variable(name, String::from_utf8(input.to_vec()).unwrap());
        Some(match kind {
            "token-file" => token_of_file(input)?,
            "token" => with("TICKETING_AUTH_TOKEN")?.auth_token.value?,
            "addresses" => with("TICKETING_ADDRS")?.addresses.join(",").into(),
            "switch" => with("TICKETING_FOLLOW")?.follow_leader?.to_string().into(),
            _ => panic!("unknown kind {kind:?}"),
        })
    }

    #[test]
    fn the_examples_that_all_clients_share_are_read_alike() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        // Only the published package has this file, and it lacks the examples.
        if folder.join("Cargo.toml.orig").exists() {
            return;
        }
        let examples = std::fs::read_to_string(folder.join("../input-examples.txt"));
        let examples = examples.unwrap();
        let lines: Vec<_> = examples
            .lines()
            .filter(|line| !line.starts_with('#'))
            .collect();
        assert!(!lines.is_empty());
        let is_misread = |line: &&str| {
            let fields: Vec<_> = line.split(' ').collect();
            let expected = (fields[2] != "-").then(|| percent_decoded(fields[2]));
            read_example(fields[0], &percent_decoded(fields[1])) != expected
        };
        let misread: Vec<_> = lines.into_iter().filter(is_misread).collect();
        assert!(misread.is_empty(), "{misread:#?}");
    }

    #[test]
    fn an_ambiguous_line_is_named_by_its_number_and_not_quoted() {
        let error = input::first_token(b"# c\r\nfirst\r\n#hunter2\r\n").unwrap_err();
        assert!(
            error.starts_with("line 3 ") && !error.contains("hunter2"),
            "{error}"
        );
    }

    #[cfg(unix)]
    #[test]
    fn a_token_that_is_not_text_is_taken_byte_for_byte() {
        use std::os::unix::ffi::OsStrExt as _;

        let builder = with_variable("TICKETING_AUTH_TOKEN", OsStr::from_bytes(b"\xff "));
        assert_eq!(builder.unwrap().auth_token.value.unwrap(), b"\xff ");
    }

    #[test]
    fn an_error_names_its_variable_and_no_secret() {
        for variables in [
            &[("TICKETING_FOLLOW", "maybe")][..],
            &[("TICKETING_CA", "/nonexistent")],
            &[("TICKETING_AUTH_TOKEN_FILE", "/nonexistent")],
            &[
                ("TICKETING_AUTH_TOKEN_FILE", "file"),
                ("TICKETING_AUTH_TOKEN", "hunter2"),
            ],
        ] {
            let error = settings(variables).unwrap_err();
            assert!(
                error.starts_with(variables[0].0) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
