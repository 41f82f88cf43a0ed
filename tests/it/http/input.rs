//! Bad requests get a clear 4xx, and the server keeps serving.

use serde_json::json;

use super::{CLAIM, ok, problem, single};
use crate::harness::holder::Holder;

#[test]
fn an_invalid_field_is_named_and_the_connection_stays_usable() {
    let with = single(&[]);
    let mut caller = with.caller(0);
    let long = "\u{e9}".repeat(65);
    for (route, body, says) in [
        ("acquire", "".to_owned(), "not valid JSON"),
        ("acquire", "key=k".to_owned(), "not valid JSON"),
        ("acquire", "[".repeat(4000), "not valid JSON"),
        ("acquire", r#"["k"]"#.to_owned(), "a JSON object"),
        ("acquire", "{}".to_owned(), "`key` is required"),
        (
            "acquire",
            json!({"key": "k"}).to_string(),
            "`lease` is required",
        ),
        (
            "acquire",
            json!({"key": 7}).to_string(),
            "`key` must be a string",
        ),
        (
            "acquire",
            json!({"key": null}).to_string(),
            "`key` is required",
        ),
        (
            "acquire?lease=200",
            json!({"key": "k"}).to_string(),
            "no query, but got \"lease\"",
        ),
        ("acquire?key=k", String::new(), "in the body"),
        ("renew?lease=200", "{}".to_owned(), "no query"),
        (&format!("release?{CLAIM}"), "{}".to_owned(), "no query"),
        ("acquire", json!({"key": "a b"}).to_string(), "a space"),
        ("acquire", json!({"key": long}).to_string(), "128 bytes"),
        (
            "acquire",
            json!({"key": "k", "label": "a\nb"}).to_string(),
            "`label`",
        ),
        (
            "acquire",
            json!({"key": "k", "lease": "5m"}).to_string(),
            "from 1 to 250",
        ),
        (
            "acquire",
            json!({"key": "k", "wait": 256}).to_string(),
            "from 0 to 255",
        ),
        (
            "acquire",
            json!({"key": "k", "limit": 0}).to_string(),
            "from 1 to 1024",
        ),
        (
            "acquire",
            json!({"key": "k", "ttl": 5}).to_string(),
            "unknown field \"ttl\"",
        ),
        (
            "acquire",
            json!({"key": "k", "attempt": 2}).to_string(),
            "needs a `claim`",
        ),
        (
            "acquire",
            json!({"key": "k", "claim": &CLAIM[1..]}).to_string(),
            "32 hexadecimal",
        ),
        (
            "renew",
            json!({"handle": "forged"}).to_string(),
            "not a handle",
        ),
        (
            "release",
            json!({"lease": 5}).to_string(),
            "unknown field \"lease\"",
        ),
    ] {
        let detail = problem(caller.post(route, &body), 400, "bad_request");
        assert!(detail.contains(says), "{body}: {detail}");
        assert!(!detail.contains(&CLAIM[1..]), "{detail}");
    }
    for query in [
        "",
        "key=a&key=b",
        "key=a&after=x",
        "key=a&wait=-1",
        "key=%ff",
    ] {
        problem(
            caller.get(&format!("/v1/holders?{query}")),
            400,
            "bad_request",
        );
    }
    for path in [
        "/openapi.json?v=1",
        "/readyz?verbose",
        "/v1/holders?key=a&b=c",
    ] {
        problem(with.caller(0).get(path), 400, "bad_request");
    }
    assert_eq!(caller.hold("k")["token"], "1");
}

#[test]
fn json_is_read_as_templates_and_generated_clients_write_it() {
    let with = single(&[]);
    let mut caller = with.caller(0);
    let body = json!({
        "key": "k", "lease": "2m", "wait": "0", "limit": "2", "attempt": 1,
        "label": null, "claim": null, "holder": null,
    });
    let grant = ok(caller.post("acquire?", format!("\u{feff}{body}\r\n")));
    assert!(grant["lease_ms"].as_u64() >= Some(120_000), "{grant}");
    let body = json!({"handle": grant["handle"], "lease": "200", "key": null, "holder": null});
    assert_eq!(ok(caller.post("renew", body))["lease_ms"], 200_000);
    let body = json!({"key": "k", "holder": "me", "lease": "Forever", "limit": 2, "attempt": 1});
    assert_eq!(ok(caller.post("acquire", body))["lease_ms"], json!(null));
    ok(caller.get("/v1/holders?key=k&wait=1s"));
    let body = json!({"key": "k", "holder": "me", "token": null, "handle": null});
    ok(caller.post("release", body));
}

#[test]
fn a_key_with_an_invisible_character_cannot_be_acquired_but_can_be_released() {
    let with = single(&[]);
    let mut caller = with.caller(0);
    for (body, says) in [
        (
            json!({"key": "\u{feff}k"}),
            "`key` is invalid: it begins with a byte order mark",
        ),
        (
            json!({"key": "k\t", "claim": CLAIM}),
            "ends with a tab (U+0009)",
        ),
        (json!({"key": "k\r", "holder": "me"}), "a carriage return"),
        (json!({"key": "k", "holder": "me\r"}), "`holder` is invalid"),
    ] {
        let detail = problem(caller.post("acquire", body), 400, "bad_request");
        assert!(detail.contains(says), "{detail}");
    }
    caller.hold("報告\u{3000}👩\u{200d}💻");

    // A client library can still take such a key.
    let holder = Holder::connect(std::slice::from_ref(&with.servers));
    holder.try_hold_as("k\t", "me\r").expect("the key is free");
    let listed = ok(caller.get("/v1/holders?key=k%09"));
    assert_eq!(listed["holders"][0]["token"], "2");
    for route in ["renew", "release"] {
        ok(caller.post(route, json!({"key": "k\t", "holder": "me\r"})));
    }
}

#[test]
fn an_unexpanded_name_cannot_be_acquired_but_can_be_released() {
    let with = single(&[]);
    let mut caller = with.caller(0);
    let sticky = |key, holder| json!({"key": key, "holder": holder, "lease": 60});
    for (route, body, says) in [
        ("acquire", json!({"key": "deploy/$STAGE"}), "not expanded"),
        ("acquire", json!({"key": "\"deploy\""}), "in quotes"),
        ("acquire", sticky("v$VERSION", "me"), "not expanded"),
        ("acquire", sticky("k", "$(POD_NAME)"), "`holder` is invalid"),
        ("once", json!({"key": "{{job}}", "per": 60}), "not expanded"),
    ] {
        let detail = problem(caller.post(route, body), 400, "bad_request");
        let has_escape = detail.contains("\"literal\": true");
        assert!(detail.contains(says) && has_escape, "{detail}");
    }
    let run = json!({"key": "$SYS/broker", "id": "%BUILD_ID%", "remember": 60});
    for (route, mut body) in [("acquire", sticky("fn:$LATEST", "v$POD")), ("once", run)] {
        body["literal"] = true.into();
        ok(caller.post(route, body.clone()));
        body["key"] = "k\t".into();
        problem(caller.post(route, body), 400, "bad_request");
    }
    for meant in ["{user}:42", "Outer$Inner", "HOST$", "\"public\".\"users\""] {
        ok(caller.post("acquire", sticky(meant, meant)));
    }
    let holder = Holder::connect(std::slice::from_ref(&with.servers));
    holder.try_hold_as("${K}", "$ME").expect("the key is free");
    for route in ["renew", "release"] {
        ok(caller.post(route, json!({"key": "${K}", "holder": "$ME"})));
    }
}

#[test]
fn wrong_paths_methods_and_sizes_are_refused() {
    let with = single(&[]);
    problem(with.caller(0).get("/v1/locks"), 404, "not_found");
    let answer = with.caller(0).get("/v1/acquire");
    assert!(answer.head.contains("allow: POST"), "{answer:?}");
    problem(answer, 405, "method_not_allowed");
    let post = "POST /v1/acquire HTTP/1.1\r\n";
    let chunk = format!("1000\r\n{}\r\n", " ".repeat(0x1000));
    // Neither body is complete: the server does not wait for its end.
    for rest in [
        "Content-Length: 1000000000\r\n\r\n".to_owned(),
        format!("Transfer-Encoding: chunked\r\n\r\n{chunk}{chunk}"),
    ] {
        let mut caller = with.caller(0);
        caller.write(&format!("{post}{rest}"));
        problem(caller.answer(), 413, "too_large");
        caller.expect_end();
    }
    let long = format!("{post}X: {}\r\n\r\n", "x".repeat(20_000));
    for (bytes, status) in [(&*long, 431), ("\0\0\0\n", 400)] {
        let mut caller = with.caller(0);
        caller.write(bytes);
        assert_eq!(caller.answer().status, status);
    }
}

#[test]
fn slow_senders_get_408_and_an_idle_connection_stays() {
    let with = single(&[]);
    let [mut idle, silent, mut head, mut body, mut later] = [(); 5].map(|()| with.caller(0));
    let grant = idle.hold("k");
    head.write("POST /v1/acq");
    body.write("POST /v1/acquire HTTP/1.1\r\nContent-Length: 20\r\n\r\n{");
    later.hold("other");
    later.write("P");
    for mut caller in [silent, head, body, later] {
        problem(caller.answer(), 408, "request_timeout");
        caller.expect_end();
    }
    ok(idle.release(&grant));
}
