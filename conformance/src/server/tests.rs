//! Servers that are wrong in one way each. The end-to-end tests have a right one.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use wire::{Decode, Nonce, Reply, Request, Token, decode_request, encode_reply};

use super::{CASES, Server, run_cases};
use crate::result::Verdict;

/// Answers each request on its own, and counts the requests of a connection.
type Answer = fn(Request, u64) -> Reply;

async fn serve(mut stream: TcpStream, number: u8, answer: Answer) {
    let nonce = Nonce::from_random([number; 6]);
    let _ = stream.write_all(&nonce.challenge()).await;
    let mut input = Vec::new();
    let mut is_proven = false;
    let mut count = 0;
    while stream.read_buf(&mut input).await.is_ok_and(|read| read > 0) {
        if !is_proven && let Some(end) = input.iter().position(|byte| *byte == b'\n') {
            input.drain(..=end);
            is_proven = true;
        }
        while is_proven
            && let Decode::Complete(request, consumed) = decode_request(&input, wire::Level::One)
        {
            input.drain(..consumed);
            count += 1;
            let mut output = Vec::new();
            encode_reply(&answer(request, count), &mut output);
            let _ = stream.write_all(&output).await;
        }
    }
}

/// Plays one case to such a server, and returns the fault that was found.
async fn fault(case: &str, answer: Answer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let server = tokio::spawn(async move {
        for number in 0.. {
            let (stream, _) = listener.accept().await.expect("a connection");
            tokio::spawn(serve(stream, number, answer));
        }
    });
    let cases = CASES.iter().filter(|known| known.name == case).collect();
    let under_test = Server {
        addresses: vec![address],
        auth_token: Vec::new(),
    };
    let mut why = String::new();
    let ended = run_cases(cases, &under_test, |result| {
        if let Verdict::Failed(fault) = &result.verdict {
            why.clone_from(fault);
        }
    });
    ended.await.expect("the server can be reached");
    server.abort();
    why
}

/// Grants everything, with this token.
fn grant(request: Request, token: u64) -> Reply {
    match request {
        Request::Acquire(asked) => Reply::Granted {
            token: Token::new(token),
            owner: asked.owner,
            key: asked.key,
        },
        Request::Release(release) if release.token == Token::new(0) => Reply::NotCurrent {
            token: release.token,
            key: release.key,
        },
        Request::Release(release) => Reply::Released {
            token: release.token,
            key: release.key,
        },
        Request::Hello => Reply::Level(wire::Level::One),
        other => panic!("{other:?} in a case of level 1"),
    }
}

/// Says that every wait is over, except for the first request.
fn time_out(request: Request, count: u64) -> Reply {
    match request {
        Request::Acquire(asked) if asked.wait.0 > 0 => Reply::TimedOut {
            owner: asked.owner,
            key: asked.key,
        },
        other => grant(other, count),
    }
}

#[tokio::test]
async fn a_lock_with_two_holders_is_found() {
    let found = fault("lease-over", |request, count| grant(request, count + 1));
    assert!(found.await.contains("not greater"), "tokens of connections");
    let found = fault("lease-over", |request, _| {
        let token = match &request {
            Request::Acquire(asked) => asked.owner.0,
            _ => 0,
        };
        grant(request, token)
    });
    assert!(found.await.contains("is not over"));
}

#[tokio::test]
async fn a_release_that_works_twice_is_found() {
    assert!(fault("grant", grant).await.contains("NotCurrent"));
}

#[tokio::test]
async fn a_wait_that_ends_early_is_found() {
    assert!(fault("wait-over", time_out).await.contains("was not over"));
}
