//! The HTTP API, spoken in bytes to real servers.

mod access;
mod crowds;
mod dead_hosts;
mod failover;
mod held;
mod input;
mod locks;
mod long_polls;
mod once;
mod readiness;
mod slots;
mod sticky;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::harness::http::Answer;
use crate::harness::metrics::Page;
use crate::harness::ports::Ports;
use crate::harness::{Cluster, SETTLE, Server, eventually, gate};

const CLAIM: &str = "0123456789abcdef0123456789abcdef";

/// Servers that have the API on.
struct With<S> {
    servers: S,
    /// The address of each server's API.
    apis: Vec<String>,
    _ports: Ports,
}

impl<S> With<S> {
    fn start(count: u16, start: impl FnOnce(&[String]) -> S) -> Self {
        let mut ports = Ports::reserve(count);
        let apis: Vec<_> = (0..count)
            .map(|_| format!("127.0.0.1:{}", ports.next()))
            .collect();
        Self {
            servers: start(&apis),
            apis,
            _ports: ports,
        }
    }

    /// Opens a connection to a server.
    fn caller(&self, index: usize) -> Caller {
        Caller::connect(&self.apis[index])
    }
}

fn single(flags: &[&str]) -> With<Server> {
    With::start(1, |apis| {
        Server::single(&[&["--http-bind", &apis[0]], flags].concat())
    })
}

/// Three nodes. Their leader stays although the machine is busy, unless it is killed.
fn prepare_cluster() -> With<Cluster> {
    with_apis(Cluster::prepare(gate::shared(), 3, &[]))
}

fn with_apis(mut cluster: Cluster) -> With<Cluster> {
    With::start(3, |apis| {
        for (node, api) in cluster.nodes.iter_mut().zip(apis) {
            node.set_variable("HTTP_BIND", api);
        }
        cluster
    })
}

/// Returns a running cluster, its leader and its followers.
fn cluster() -> (With<Cluster>, usize, [usize; 2]) {
    let mut with = prepare_cluster();
    with.servers.start_all();
    let leader = with.servers.settle();
    (with, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

fn await_metric(server: &Server, series: &str, value: u32) {
    eventually(&format!("{series} is {value}"), SETTLE, || {
        (Page::of(&server.admin).get(series) == f64::from(value)).then_some(())
    });
}

fn await_waiters(server: &Server, count: u32) {
    await_metric(server, "ticketing_waiters", count);
}

/// One keep-alive connection.
pub(crate) struct Caller<T = TcpStream> {
    stream: BufReader<T>,
    /// Header fields for every request, each with its line end.
    fields: String,
}

impl Caller {
    pub(crate) fn connect(address: &str) -> Self {
        Self::over(socket(address))
    }

    /// Ends the connection now. A drop may not: a process that another test is starting has a
    /// copy of the socket until its `exec`.
    fn hang_up(self) {
        let ended = self.stream.get_ref().shutdown(std::net::Shutdown::Both);
        ended.expect("it is connected");
    }
}

fn socket(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the API listens");
    stream.set_read_timeout(Some(SETTLE)).expect("it is open");
    stream
}

impl<T: Read + Write> Caller<T> {
    fn over(stream: T) -> Self {
        Self {
            stream: BufReader::new(stream),
            fields: String::new(),
        }
    }

    fn with_field(mut self, field: &str) -> Self {
        self.fields = format!("{field}\r\n");
        self
    }

    pub(crate) fn with_token(self, token: &str) -> Self {
        self.with_field(&format!("Authorization: Bearer {token}"))
    }

    fn write(&mut self, bytes: &str) {
        self.stream
            .get_mut()
            .write_all(bytes.as_bytes())
            .expect("the server reads");
    }

    fn send(&mut self, route: &str, body: impl ToString) {
        let (body, fields) = (body.to_string(), &self.fields);
        let head = format!(
            "POST /v1/{route} HTTP/1.1\r\nContent-Length: {}\r\n",
            body.len()
        );
        self.write(&format!("{head}{fields}\r\n{body}"));
    }

    fn send_get(&mut self, path: &str) {
        self.write(&format!("GET {path} HTTP/1.1\r\n{}\r\n", self.fields));
    }

    fn answer(&mut self) -> Answer {
        let mut head = String::new();
        while self.stream.read_line(&mut head).expect("a response") > "\r\n".len() {}
        let length = head
            .lines()
            .find_map(|field| field.strip_prefix("content-length: "));
        let length = length.unwrap_or_else(|| panic!("no response: {head:?}"));
        let mut body = vec![0; length.parse().expect("a number")];
        self.stream.read_exact(&mut body).expect("a body");
        Answer {
            status: head[9..12].parse().expect("a status"),
            body: String::from_utf8(body).expect("UTF-8"),
            head,
        }
    }

    pub(crate) fn post(&mut self, route: &str, body: impl ToString) -> Answer {
        self.send(route, body);
        self.answer()
    }

    fn get(&mut self, path: &str) -> Answer {
        self.send_get(path);
        self.answer()
    }

    /// Acquires a key that is free, with a lease that outlasts the test.
    pub(crate) fn hold(&mut self, key: &str) -> Value {
        ok(self.post("acquire", json!({"key": key, "lease": 250, "wait": 30})))
    }

    fn release(&mut self, grant: &Value) -> Answer {
        self.post("release", json!({"handle": grant["handle"]}))
    }

    fn renew(&mut self, grant: &Value) -> Answer {
        self.post("renew", json!({"handle": grant["handle"], "lease": 250}))
    }

    fn expect_end(&mut self) {
        let rest = self.stream.read_to_end(&mut Vec::new());
        assert_eq!(rest.expect("an orderly end"), 0);
    }
}

#[track_caller]
fn ok(answer: Answer) -> Value {
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.json()
}

/// Checks that `answer` is this problem, and returns its detail.
#[track_caller]
fn problem(answer: Answer, status: u16, code: &str) -> String {
    let json = answer.json();
    let seen = (answer.status, &json["status"], &json["code"]);
    assert_eq!(seen, (status, &json!(status), &json!(code)), "{answer:?}");
    assert!(
        answer.head.contains("application/problem+json"),
        "{answer:?}"
    );
    json["detail"].as_str().expect("a detail").to_owned()
}

fn token(grant: &Value) -> u64 {
    let text = grant["token"].as_str().expect("a token is a string");
    text.parse().expect("a number")
}

/// The body of an acquire that waits longer than any test.
fn waiting(key: &str) -> Value {
    json!({"key": key, "wait": 200, "lease": 250})
}

/// The same under [`CLAIM`].
fn attempt(key: &str, attempt: u32) -> Value {
    json!({"key": key, "wait": 200, "lease": 250, "claim": CLAIM, "attempt": attempt})
}
