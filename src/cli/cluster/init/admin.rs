//! The open admin port: the nodes' settings for it, and the folders for operators and Prometheus.
//!
//! On machines it is opened only with TLS, so the admin token never crosses a network in plain
//! text. Compose publishes it on loopback, without TLS. Metrics name jobs only to a reader with a
//! token, and an alert for each job needs their names. So Prometheus gets an identity that can only
//! read.

use std::path::Path;

use ticketing_server::config::ADMIN_PORT_OFFSET;
use ticketing_server::identities::Identities;
use ticketing_server::input::{text, value};

use super::directory::{Directory, NewFile, OPERATOR, PROMETHEUS};
use super::folders::{
    IDENTITIES, SETTINGS, SharedFiles, bind, env_script, folder, new_secret, open_admin_lines,
    setting,
};
use super::hosts::Node;
use crate::cli::error::CliError;

/// The name of the identity of Prometheus.
pub(super) const SCRAPER: &str = "prometheus";

const TOKEN: &str = "prometheus/token";
const SCRAPE_CONFIG: &str = "prometheus/prometheus.yml";

/// Gives Prometheus its identity in `shared`, unless it has one. Returns the file with its token.
pub(super) fn admit_scraper(
    directory: &Directory,
    shared: &mut SharedFiles,
) -> Result<NewFile, CliError> {
    let parse = |shared: &SharedFiles| {
        let parsed = Identities::parse(shared.identities().as_bytes());
        parsed.map_err(|why| CliError::failure(format!("the nodes' {IDENTITIES}: {why}")))
    };
    let is_known = parse(shared)?.named().iter().any(|it| &*it.name == SCRAPER);
    let token = match directory.join(TOKEN).exists() {
        true => text::trim(&directory.read(TOKEN)?).to_owned(),
        false if is_known => {
            return Err(CliError::failure(format!(
                "the nodes' {IDENTITIES} has the identity {SCRAPER:?} already: write its token to \
                 {}, and run this again",
                directory.join(TOKEN).display()
            )));
        }
        false => new_secret()?,
    };
    if !is_known {
        shared.add_reader(SCRAPER, &token);
        parse(shared)?;
    }
    Ok(NewFile::private(TOKEN, token + "\n"))
}

/// Returns true if a node's admin port can be reached from outside it.
pub(super) fn is_open(directory: &Directory, node: &Node) -> Result<bool, CliError> {
    let settings = directory.read(folder(node).join(SETTINGS))?;
    let tls = setting(&settings, "ADMIN_TLS").and_then(|tls| value::switch(tls).ok());
    Ok(node.is_in_compose() || tls == Some(true))
}

/// Returns a node's settings with an open admin port, and the lines in them that open it.
pub(super) fn opened(directory: &Directory, node: &Node) -> Result<(NewFile, String), CliError> {
    let path = folder(node).join(SETTINGS);
    let old = directory.read(&path)?;
    // The user may have changed the address for clients, for example to IPv6.
    let ip = setting(&old, "SOCKET_BIND").and_then(|ip| text::clean(ip).parse().ok());
    let added = open_admin_lines(node, ip.unwrap_or(bind(node)));
    let outdated = ["ADMIN_BIND=", "ADMIN_TLS="];
    let kept = old
        .lines()
        .filter(|line| !outdated.iter().any(|start| line.starts_with(start)));
    let new = Vec::from_iter(kept).join("\n") + "\n" + &added;
    Ok((NewFile::private(path, new), added))
}

/// Returns the files for operators and Prometheus. `absolute` is where the directory is now.
pub(super) fn files(nodes: &[Node], shared: &SharedFiles, absolute: &Path) -> Vec<NewFile> {
    let (operator, prometheus) = (Path::new(OPERATOR), Path::new(PROMETHEUS));
    let addresses = ("TICKETING_ADMIN_ADDRS", &*address_list(nodes));
    let token_file = ("TICKETING_ADMIN_TOKEN_FILE", "admin-token");
    let script = env_script(
        "the admin commands",
        addresses,
        token_file,
        &absolute.join(operator),
        "/etc/ticketing-operator",
    );
    vec![
        NewFile::public(operator.join("env.sh"), script),
        NewFile::public(operator.join("ca.pem"), shared.authorities().into()),
        NewFile::private(operator.join("admin-token"), shared.admin_token().into()),
        NewFile::public(SCRAPE_CONFIG, scrape_config(nodes)),
        NewFile::public(prometheus.join("ca.pem"), shared.authorities().into()),
    ]
}

fn scrape_config(nodes: &[Node]) -> String {
    let (scheme, targets) = (scheme(&nodes[0]), target_list(nodes));
    format!(
        "# Run Prometheus with this file, or copy the job into your own. Paths are relative to it.
global:
  evaluation_interval: 15s
rule_files: ['*.rules.yml']
scrape_configs:
  - job_name: ticketing
    scrape_interval: 15s
    scheme: {scheme}
    tls_config:
      ca_file: ca.pem
    authorization: {{credentials_file: token}}
    static_configs:
      - targets: {targets}
"
    )
}

/// Returns the value of `TICKETING_ADMIN_ADDRS`.
pub(super) fn address_list(nodes: &[Node]) -> String {
    let urls = nodes
        .iter()
        .map(|node| format!("{}://{}", scheme(node), address(node)));
    Vec::from_iter(urls).join(",")
}

/// Returns the targets of Prometheus, as YAML.
pub(super) fn target_list(nodes: &[Node]) -> String {
    let targets = nodes.iter().map(|node| format!("'{}'", address(node)));
    format!("[{}]", Vec::from_iter(targets).join(", "))
}

fn scheme(node: &Node) -> &'static str {
    if node.is_in_compose() {
        "http"
    } else {
        "https"
    }
}

fn address(node: &Node) -> String {
    let mut address = node.client.offset(ADMIN_PORT_OFFSET);
    if node.is_in_compose() {
        address.host = "127.0.0.1".to_owned();
    }
    address.to_string()
}
