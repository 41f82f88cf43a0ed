//! Lists the replies of the HTTP API, as facts of the [`surface`](super::surface).

use serde_json::Value;

use super::surface::{Facts, add_json};
use crate::harness::http::send;

/// Requests in order: a method, a path and a body. `HANDLE` is replaced by that of the last grant.
const REQUESTS: &[&str] = &[
    r#"POST /v1/acquire {"key":"api","lease":250,"wait":30,"label":"a b","limit":1}"#,
    r#"POST /v1/acquire {"key":"api","lease":30}"#,
    r#"POST /v1/renew {"handle":"HANDLE","lease":250}"#,
    r#"POST /v1/renew {"handle":"HANDLE"}"#,
    "GET /v1/holders?key=api",
    "GET /v1/holders?key=api&after=1&wait=1",
    r#"POST /v1/release {"handle":"HANDLE"}"#,
    r#"POST /v1/release { "handle":"HANDLE"}"#,
    r#"POST /v1/renew {"handle":"HANDLE","lease":1}"#,
    r#"POST /v1/acquire {"key":"api","lease":30,"claim":"0123456789abcdef0123456789abcdef"}"#,
    concat!(
        r#"POST /v1/acquire {"key":"api","lease":30,"#,
        r#""claim":"0123456789abcdef0123456789abcdef","attempt":1}"#
    ),
    concat!(
        r#"POST /v1/acquire {"key":"api","lease":30,"#,
        r#""claim":"01234567-89ab-cdef-0123-456789abcdef","attempt":2}"#
    ),
    r#"POST /v1/acquire {"key":"named","holder":"me","lease":"2h","limit":2,"label":"a b"}"#,
    r#"POST /v1/acquire {"key":"named","holder":"me","lease":"forever","limit":2}"#,
    r#"POST /v1/acquire {"key":"named","holder":"other","lease":30}"#,
    r#"POST /v1/renew {"key":"named","holder":"me"}"#,
    r#"POST /v1/renew {"key":"named","holder":"other","lease":60}"#,
    r#"POST /v1/release {"key":"named","holder":"me","token":"1"}"#,
    r#"POST /v1/release {"key":"named","holder":"me"}"#,
    r#"POST /v1/release {"key":"named","holder":"other"}"#,
    r#"POST /v1/acquire {"key":"slots","lease":30,"limit":2,"urgent":true}"#,
    "GET /v1/holders?key=slots",
    r#"POST /v1/once {"key":"daily","id":"1","remember":"1d","max_attempts":2}"#,
    r#"POST /v1/finish {"handle":"HANDLE","ok":false,"retry_failed":true}"#,
    r#"POST /v1/once {"key":"daily","id":"1","remember":"1d","wait":30}"#,
    r#"POST /v1/finish {"handle":"HANDLE","ok":true}"#,
    r#"POST /v1/once {"key":"daily","id":"1","remember":"1d"}"#,
    r#"POST /v1/once {"key":"daily","schedule":"@yearly","tz":"UTC","grace":60}"#,
    r#"POST /v1/once {"key":"daily","schedule":"yearly","tz":"UTC"}"#,
    r#"POST /v1/acquire {"key":"api","lease":0}"#,
    r#"POST /v1/renew {"handle":"none"}"#,
    r#"POST /v1/acquire {"key":"lapsing","holder":"me"}"#,
    r#"POST /v1/acquire {"key":"$(NAME)","lease":30}"#,
    r#"POST /v1/once {"key":"forgetful","id":"1"}"#,
    r#"POST /v1/once {"key":"months","per":60,"remember":"5M"}"#,
    r#"POST /v1/once {"key":"winter","schedule":"@yearly","tz":"EST"}"#,
    r#"POST /v1/acquire {"key":"unleased"}"#,
    r#"POST /v1/once {"key":"rare","per":"400d"}"#,
    "GET /v1/acquire",
    "GET /v1/holders",
    "GET /missing",
    "GET /readyz",
];

pub(super) fn probe(address: &str, facts: &mut Facts) {
    let mut handle = String::new();
    for request in REQUESTS {
        let subject = format!("api {request}");
        let (status, json) = ask(address, &request.replace("HANDLE", &handle));
        facts.insert(format!("{subject}: status {status}"));
        facts.extend(
            json["code"]
                .as_str()
                .map(|code| format!("{subject}: code {code}")),
        );
        add_json(&subject, &json.to_string(), facts);
        if let Some(new) = json["handle"].as_str() {
            new.clone_into(&mut handle);
        }
    }
    let (_, description) = ask(address, "GET /openapi.json");
    let paths = description["paths"].as_object().expect("it lists paths");
    facts.extend(paths.keys().map(|path| format!("api: describes {path}")));
}

fn ask(address: &str, request: &str) -> (u16, Value) {
    let (method, rest) = request.split_once(' ').expect("a method and a path");
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let fields = format!("Connection: close\r\nContent-Length: {}", body.len());
    let answer = send(
        address,
        &format!("{method} {path} HTTP/1.1\r\n{fields}\r\n\r\n{body}"),
    );
    let answer = answer.expect("the API answers");
    (answer.status, answer.json())
}
