//! A client's settings from the environment variables that the command line reads.

use std::ffi::OsString;

use crate::connection::credentials::{file_source, read_token, trim};
use crate::{Client, ClientBuilder, Error};

/// Where `ticketing dev` listens.
const DEV_ADDRESSES: &str = "127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227";

impl ClientBuilder {
    /// Returns settings from the same variables as the command line. An empty one counts as unset.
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
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use ticketing_client::*;
    /// # async fn example() -> Result<(), Error> {
    /// let client = ClientBuilder::from_env()?.build()?;
    /// # Ok(()) }
    /// ```
    pub fn from_env() -> Result<Self, Error> {
        from_variables(|name| std::env::var_os(name))
    }
}

fn from_variables(lookup: impl Fn(&str) -> Option<OsString>) -> Result<ClientBuilder, Error> {
    let variable = |name: &str| match lookup(name).map(OsString::into_string) {
        None => Ok(None),
        Some(Ok(value)) => Ok(Some(trim(&value).to_owned()).filter(|value| !value.is_empty())),
        Some(Err(_)) => Err(invalid(name, "it is not UTF-8")),
    };
    let list = variable("TICKETING_ADDRS")?;
    let list = list.as_deref().unwrap_or(DEV_ADDRESSES);
    let addresses = list.split(|c: char| c == ',' || c == ';' || c.is_whitespace());
    let mut builder = Client::builder().addresses(addresses.filter(|entry| !entry.is_empty()));

    let (direct, file) = ("TICKETING_AUTH_TOKEN", "TICKETING_AUTH_TOKEN_FILE");
    match (variable(direct)?, variable(file)?) {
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

#[cfg(feature = "tls")]
fn trust(builder: ClientBuilder, path: &str) -> Result<ClientBuilder, String> {
    let mut builder = builder.tls(crate::Tls::read(path.as_ref())?);
    builder.tls.source = Some(file_source(path.into(), crate::Tls::read));
    Ok(builder)
}

#[cfg(not(feature = "tls"))]
fn trust(_: ClientBuilder, _: &str) -> Result<ClientBuilder, String> {
    Err("this program was built without the client's feature `tls`".into())
}

fn invalid(name: &str, fault: impl std::fmt::Display) -> Error {
    Error::InvalidInput(format!("{name}: {fault}"))
}

#[cfg(test)]
mod tests {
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
        assert_eq!(trim("\u{feff}secret \r\n"), "secret");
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
