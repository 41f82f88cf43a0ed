//! Checks clients and servers of any language against docs/reference/PROTOCOL.md.
//!
//! [`client`] plays the servers to a client, [`server`] a client to a server. In both the cases are
//! data, and a result has all that happened in its case. docs/reference/CONFORMANCE.md is for their
//! users.

pub mod client;
mod clock;
pub mod result;
pub mod server;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::result::bare_name;
    use super::{client, server};

    #[test]
    fn the_cases_are_documented() {
        let document = include_str!("../../docs/reference/CONFORMANCE.md");
        let rows = document.lines().filter_map(|line| {
            let (name, duty) = line.strip_prefix("| `")?.split_once("` | ")?;
            Some((name, duty.strip_suffix(" |")?))
        });
        // The other tables are about flags and lines of JSON.
        let is_case = |name: &str| !name.starts_with('-') && !name.contains('"');
        let documented: Vec<_> = rows.filter(|(name, _)| is_case(name)).collect();
        // A case that is repeated at a higher level has one row.
        let mut listed = BTreeSet::new();
        let clients = client::CASES.iter();
        let clients = clients.filter(|case| listed.insert((bare_name(case.name), case.duty)));
        let clients = clients.map(|case| (case.name, case.duty));
        let servers = server::CASES.iter().map(|case| (case.name, case.duty));
        let cases: Vec<_> = clients.chain(servers).collect();
        assert_eq!(documented, cases);
    }
}
