//! Chromium without a window, steered through `chromedriver` with the WebDriver protocol.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::ports::Ports;
use super::process::Process;
use super::{SETTLE, eventually};

/// A browser with one page. It ends when this is dropped.
pub(crate) struct Browser {
    driver_address: String,
    /// The path of the session.
    session: String,
    _resources: (Process, Ports, TempDir),
}

impl Browser {
    pub(crate) fn open(url: &str) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let mut ports = Ports::reserve(1);
        let port = ports.next();
        let mut command = Command::new("chromedriver");
        command
            .arg(format!("--port={port}"))
            .env("TMPDIR", dir.path());
        let driver = Process::spawn("chromedriver", command, &dir.path().join("log"));
        let mut browser = Self {
            driver_address: format!("127.0.0.1:{port}"),
            session: "/session".to_owned(),
            _resources: (driver, ports, dir),
        };
        eventually("the driver listens", SETTLE, || {
            TcpStream::connect(&browser.driver_address).ok()
        });
        // Chromium's sandbox refuses root. With a pipe the browser ends when its driver does.
        let args = [
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--remote-debugging-pipe",
        ];
        let wanted = json!({"alwaysMatch": {"goog:chromeOptions": {"args": args}}});
        let session = browser.post("", &json!({"capabilities": wanted}));
        browser.session += &format!("/{}", session["sessionId"].as_str().expect("an id"));
        browser.post("/url", &json!({"url": url}));
        browser
    }

    /// Returns the value of a JavaScript expression.
    pub(crate) fn evaluate(&self, expression: &str) -> Value {
        let script = format!("return {expression}");
        self.post("/execute/sync", &json!({"script": script, "args": []}))
    }

    /// Waits until `text` is visible, and returns all text that is.
    pub(crate) fn shows(&self, text: &str) -> String {
        eventually(&format!("the page shows {text:?}"), SETTLE, || {
            let shown = self.evaluate("document.body.innerText");
            shown
                .as_str()
                .filter(|shown| shown.contains(text))
                .map(str::to_owned)
        })
    }

    /// Types a line into the element that the selector finds.
    pub(crate) fn enter(&self, selector: &str, line: &str) {
        let found = self.post(
            "/element",
            &json!({"using": "css selector", "value": selector}),
        );
        let id = found
            .as_object()
            .and_then(|found| found.values().next()?.as_str());
        let path = format!("/element/{}/value", id.expect("an element has an id"));
        self.post(&path, &json!({"text": format!("{line}\n")}));
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        let answer = self
            .request("POST", path, &body.to_string())
            .expect("the driver answers");
        assert!(answer["value"]["error"].is_null(), "{answer}");
        answer["value"].clone()
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Option<Value> {
        let mut stream = TcpStream::connect(&self.driver_address).ok()?;
        stream.set_read_timeout(Some(3 * SETTLE)).ok()?;
        let fields = format!("Host: localhost\r\nContent-Length: {}\r\n", body.len());
        let request = format!(
            "{method} {}{path} HTTP/1.1\r\n{fields}\r\n{body}",
            self.session
        );
        stream.write_all(request.as_bytes()).ok()?;
        // The driver keeps the connection open, so the answer ends with its one value.
        let mut answer = BufReader::new(stream);
        (&mut answer)
            .lines()
            .map_while(Result::ok)
            .find(String::is_empty)?;
        serde_json::Deserializer::from_reader(answer)
            .into_iter()
            .next()?
            .ok()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        self.request("DELETE", "", "");
    }
}
