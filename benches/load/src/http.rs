//! Ticketing's HTTP API, on one keep-alive connection for each task.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::services::{LockService, Result};

/// A connection. HTTP/1.1 cannot share one between tasks, so a clone has none.
pub struct TicketingHttp {
    address: String,
    stream: Option<BufReader<TcpStream>>,
}

impl Clone for TicketingHttp {
    fn clone(&self) -> Self {
        Self {
            address: self.address.clone(),
            stream: None,
        }
    }
}

impl TicketingHttp {
    /// Returns the body of the response, which must have the status 200.
    async fn post(&mut self, route: &str, body: &str) -> Result<String> {
        let stream = self.stream.as_mut().ok_or("only a task has a connection")?;
        let (host, length) = (&self.address, body.len());
        let request = format!(
            "POST /v1/{route} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while stream.read_line(&mut head).await? > "\r\n".len() {}
        let mut fields = head.lines();
        let length = fields.find_map(|field| field.strip_prefix("content-length: "));
        let mut answer = vec![0; length.ok_or("a response without a length")?.parse()?];
        stream.read_exact(&mut answer).await?;
        let answer = String::from_utf8(answer)?;
        match head.starts_with("HTTP/1.1 200") {
            true => Ok(answer),
            false => Err(answer.into()),
        }
    }
}

impl LockService for TicketingHttp {
    /// The handle.
    type Grant = String;

    async fn connect(address: &str) -> Result<Self> {
        Ok(Self {
            address: address.to_owned(),
            stream: None,
        })
    }

    async fn for_task(&self) -> Result<Self> {
        let stream = TcpStream::connect(&self.address).await?;
        Ok(Self {
            address: self.address.clone(),
            stream: Some(BufReader::new(stream)),
        })
    }

    async fn acquire(&mut self, key: &str) -> Result<String> {
        let body = format!(r#"{{"key":"{key}","lease":30,"wait":30}}"#);
        let grant = self.post("acquire", &body).await?;
        let handle = grant.split(r#""handle":""#).nth(1);
        let handle = handle.and_then(|rest| rest.split('"').next());
        Ok(handle.ok_or("a grant without a handle")?.to_owned())
    }

    async fn release(&mut self, _key: &str, handle: String) -> Result<()> {
        let body = format!(r#"{{"handle":"{handle}"}}"#);
        self.post("release", &body).await.map(drop)
    }
}
