//! Recognises the `Host` of a web page that has pointed its own name at this machine (DNS
//! rebinding). An IP address cannot be rebound, and a request without `Host` is not from a browser.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::HOST;
use hyper::http::uri::Authority;

/// Returns true if every `Host` field is an IP address, `localhost` or one of `names`.
pub(crate) fn are_expected(headers: &HeaderMap, names: &[String]) -> bool {
    let mut hosts = headers.get_all(HOST).iter();
    hosts.all(|host| is_expected(host.as_bytes(), names))
}

fn is_expected(field: &[u8], names: &[String]) -> bool {
    let Ok(authority) = Authority::try_from(field) else {
        return false;
    };
    let host = authority.host().trim_end_matches('.');
    let mut names = names.iter().map(String::as_str).chain(["localhost"]);
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(host))
}
