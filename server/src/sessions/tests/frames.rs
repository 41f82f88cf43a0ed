//! Frames: when they are answered, how long they may take, many at once, and malformed.

use tokio::time::sleep;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_wait_ends_shortly_before_its_limit() {
    let server = TestServer::single();
    let (mut holder, mut waiter) = (
        server.client(LARGE_PIPE).await,
        server.client(LARGE_PIPE).await,
    );
    holder.acquire("job").await;
    let start = Instant::now();
    waiter.send(acquire("job", 3, 30, 5)).await;
    waiter.expect(numbered(b'T', 5, "job")).await;
    let waited = start.elapsed().as_millis();
    assert!((2_900..2_950).contains(&waited), "{waited} ms");
}

#[tokio::test(start_paused = true)]
async fn a_lease_ends_by_itself_and_not_before_its_time() {
    let server = TestServer::single();
    let mut client = server.client(LARGE_PIPE).await;
    let start = Instant::now();
    client.send(acquire("job", 0, 2, 1)).await;
    client.expect(granted("job", 1, 1)).await;
    client.send(acquire("job", 50, 2, 2)).await;
    client.expect(granted("job", 2, 2)).await;
    let held = start.elapsed().as_millis();
    assert!((2_000..3_000).contains(&held), "{held} ms");
}

#[tokio::test]
async fn ten_thousand_pipelined_requests_of_a_reading_client_are_all_answered() {
    const COUNT: u64 = 10_000;
    let server = serve().await;
    let (mut read, mut write) = TestClient::authenticated(&server).await.0.into_split();
    let sending = tokio::spawn(async move {
        let mut frames = Vec::new();
        for number in 0..COUNT {
            frames.extend(acquire(&format!("key-{number:05}"), 0, 30, number));
            frames.extend(release("probe", number));
        }
        write.write_all(&frames).await.unwrap();
        write
    });
    // Both kinds of answer come in order, whatever is between them.
    let (mut grants, mut probes) = (0, 0);
    while grants < COUNT || probes < COUNT {
        let mut op = [0];
        timeout(TEST_TIMEOUT, read.read_exact(&mut op))
            .await
            .unwrap()
            .unwrap();
        let mut rest = vec![0; if op[0] == b'A' { 26 } else { 14 }];
        read.read_exact(&mut rest).await.unwrap();
        if op[0] == b'A' {
            let key = format!("key-{grants:05}");
            assert_eq!(text(&rest), text(&granted(&key, grants + 1, grants)[1..]));
            grants += 1;
        } else {
            assert_eq!(text(&rest), text(&numbered(b'N', probes, "probe")[1..]));
            probes += 1;
        }
    }
    sending.await.unwrap();
    assert_eq!(server.view().metrics().slow.get(), 0);
}

#[tokio::test]
async fn malformed_frames_are_counted_whatever_their_reason() {
    let server = serve().await;
    let cases = [
        ("bad_op", b"X".to_vec()),
        ("bad_lease", acquire("job", 0, 0, 1)),
        ("bad_key", acquire("", 0, 1, 1)),
        ("line_too_long", release(&"k".repeat(200), 1)),
    ];
    for (reason, frame) in &cases {
        let mut client = TestClient::authenticated(&server).await;
        client.send(frame).await;
        client.expect_last(format!("E{reason}\n")).await;
    }
    assert_eq!(server.view().metrics().malformed.get(), cases.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn a_frame_has_five_seconds_from_its_op_byte_even_if_it_comes_byte_by_byte() {
    let server = TestServer::single();
    let mut client = server.client(LARGE_PIPE).await;
    client.settle().await;
    // Quiet time between frames does not count, nor do keep-alives begin one.
    sleep(Duration::from_secs(3600)).await;
    client.send("\n").await;
    sleep(Duration::from_secs(3600)).await;
    let start = Instant::now();
    for byte in &release("job", 1)[..5] {
        client.send([*byte]).await;
        sleep(Duration::from_millis(990)).await;
    }
    assert_eq!(server.metrics().malformed.get(), 0);
    client.expect_last("Ebad_request\n").await;
    assert_eq!(start.elapsed().as_millis() / 10, 500);

    // The op byte alone begins a frame.
    let mut client = server.client(LARGE_PIPE).await;
    let start = Instant::now();
    client.send("\n\nA").await;
    client.expect_last("Ebad_request\n").await;
    assert_eq!(start.elapsed().as_millis() / 10, 500);
}

#[tokio::test(start_paused = true)]
async fn each_frame_has_five_seconds_of_its_own() {
    let server = TestServer::single();
    let mut client = server.client(LARGE_PIPE).await;
    for token in 0..4 {
        let frame = release("job", token);
        let (front, back) = frame.split_at(9);
        client.send(front).await;
        sleep(Duration::from_secs(4)).await;
        // The rest of this frame comes together with the beginning of the next.
        client.send([back, b"R"].concat()).await;
        client.expect(numbered(b'N', token, "job")).await;
        sleep(Duration::from_secs(4)).await;
        client.send(&release("job", 99)[1..]).await;
        client.expect(numbered(b'N', 99, "job")).await;
    }
}
