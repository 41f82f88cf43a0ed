//! Watches of a key with the longest list of holders.

use super::*;

const READERS: u64 = 1024;

fn frame(parts: &[&[u8]]) -> Vec<u8> {
    [&parts.concat()[..], b"\n"].concat()
}

fn claim(number: u64) -> [u8; 16] {
    u128::from(number).to_be_bytes()
}

fn watch() -> Vec<u8> {
    frame(&[b"o\x1e", &[0; 16], b"job"])
}

async fn greeted(server: &TestServer, room: usize) -> TestClient<DuplexStream> {
    let mut client = server.client(room).await;
    client.send(release("\0level2", 0)).await;
    client.expect(b"H\x04\n").await;
    client
}

/// Takes a reader's grant with the longest label, or replaces it.
async fn read_lock(client: &mut TestClient<DuplexStream>, reader: u64, attempt: u32) {
    let (claim, attempt) = (claim(reader), attempt.to_be_bytes());
    let parts: [&[u8]; 7] = [
        b"a\0\xfa",
        &[0; 8],
        &[4, 0],
        &claim,
        &attempt,
        b"job ",
        &[b'x'; 128],
    ];
    client.send(frame(&parts)).await;
    assert_eq!(client.take(25).await[0], b'g');
}

async fn with_readers(server: &TestServer) -> TestClient<DuplexStream> {
    let mut holder = greeted(server, LARGE_PIPE).await;
    for reader in 1..=READERS {
        read_lock(&mut holder, reader, 1).await;
    }
    holder
}

#[tokio::test(start_paused = true)]
async fn a_renewal_does_not_wait_behind_the_watches_of_its_own_session() {
    let server = TestServer::single();
    let _holder = with_readers(&server).await;
    let mut client = greeted(&server, 4096).await;
    let renew = frame(&[b"r\xfa", &[0; 8], &1u64.to_be_bytes(), &claim(1), b"job"]);
    client.send([watch().repeat(20), renew].concat()).await;
    let holder = |token: u64| frame(&[b"e", &token.to_be_bytes(), &[b'x'; 128]]);
    let list: Vec<u8> = (1..=READERS).flat_map(holder).collect();
    let mut ops = Vec::new();
    while ops.len() < 21 {
        let op = client.take(1).await[0];
        ops.push(op);
        if op == b'h' {
            client.take(22).await;
            assert!(client.take(list.len()).await == list);
        } else {
            client.take(16).await;
        }
    }
    assert_eq!(text(&ops), format!("hk{}", "h".repeat(19)));
}

#[tokio::test(start_paused = true)]
async fn sessions_that_do_not_read_are_cut_when_their_lists_are_too_many() {
    let server = TestServer::single_with(config(1000, None));
    let mut holder = with_readers(&server).await;
    let mut stuck = Vec::new();
    let mut add_stuck = async || {
        let mut client = greeted(&server, SMALL_PIPE).await;
        client.send(watch()).await;
        client.expect("h").await;
        stuck.push(client);
    };
    // These share one list.
    for _ in 0..300 {
        add_stuck().await;
    }
    assert_eq!(server.metrics().slow.get(), 0);
    // Each of these has its own. 32 MiB hold 237 of them, and the check comes after every 60.
    for attempt in 2..=320 {
        read_lock(&mut holder, 1, attempt).await;
        add_stuck().await;
    }
    run_until_idle().await;
    let cut = server.metrics().slow.get();
    assert!((20..=90).contains(&cut), "{cut}");
    holder.settle().await;
}
