//! Connections beyond the limit, and clients that do not read.

use tokio::sync::mpsc;
use tokio::time::sleep;

use super::*;
use crate::sessions::slots::{HANDSHAKE_GRACE_PERIOD, SPARE_SLOTS};

#[tokio::test]
async fn one_connection_too_many_is_closed_before_a_byte_is_sent() {
    let server = serve_with(config(2, None)).await;
    let mut first = TestClient::authenticated(&server).await;
    let mut second = TestClient::authenticated(&server).await;
    second.settle().await;
    for _ in 0..3 {
        let mut third = TestClient::connect(&server).await;
        // It may have sent something already, and still sees an end and no reset.
        let _ = third.0.write_all(b"hello\n").await;
        third.expect_last("").await;
    }
    assert_eq!(server.view().metrics().turned_away.get(), 3);
    first.settle().await;

    drop(second);
    loop {
        let mut client = TestClient::connect(&server).await;
        let mut op = [0];
        if timeout(TEST_TIMEOUT, client.0.read(&mut op))
            .await
            .unwrap()
            .unwrap()
            == 1
        {
            assert_eq!(op, *b"S");
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_handshake_occupies_a_slot_and_gives_it_up_after_a_second_if_others_need_it() {
    let server = TestServer::single_with(config(2, None));
    let mut inside = server.client(LARGE_PIPE).await;
    inside.settle().await;
    let mut silent = server.connect(LARGE_PIPE);
    silent.challenge().await;
    server.connect(LARGE_PIPE).expect_last("").await;
    assert_eq!(server.metrics().turned_away.get(), 1);

    sleep(HANDSHAKE_GRACE_PERIOD).await;
    let mut newcomer = server.client(LARGE_PIPE).await;
    newcomer.settle().await;
    silent.expect_last("").await;
    assert_eq!(server.metrics().failed_evicted.get(), 1);
    assert_eq!(server.context.slots().regular().used(), 2);

    // Both have authenticated, so neither can be evicted.
    sleep(TEST_TIMEOUT).await;
    server
        .connect_from([10, 0, 0, 1], LARGE_PIPE)
        .expect_last("")
        .await;
    assert_eq!(server.metrics().turned_away.get(), 2);
    inside.settle().await;
    newcomer.settle().await;
}

#[tokio::test(start_paused = true)]
async fn silent_connections_from_one_address_keep_no_other_one_out() {
    let server = TestServer::single_with(config(20, None));
    let _silent: Vec<_> = (0..100).map(|_| server.connect(LARGE_PIPE)).collect();
    for number in 0..10 {
        let mut client = server.connect_from([10, 0, 0, number], LARGE_PIPE);
        client.authenticate(TOKEN).await;
        client.settle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_is_cut_after_a_second() {
    let server = TestServer::single();
    let mut stuck = server.client(SMALL_PIPE).await;
    for probe in 0..256 {
        stuck.send(release("job", probe)).await;
    }
    run_until_idle().await;
    // With 256 replies or less it may take its time.
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(server.metrics().slow.get(), 0);
    for probe in 0..20 {
        stuck.send(release("job", probe)).await;
    }
    // The socket has taken nothing for an hour, so there is nothing to wait for.
    run_until_idle().await;
    sleep(Duration::from_millis(1)).await;
    assert_eq!(server.metrics().slow.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_slowly_is_not_cut() {
    let server = TestServer::single();
    let slow = server.client(SMALL_PIPE).await;
    let frames: Vec<u8> = (0..500).flat_map(|probe| release("job", probe)).collect();
    let expected: Vec<u8> = (0..500)
        .flat_map(|probe| numbered(b'N', probe, "job"))
        .collect();
    let (mut read, mut write) = tokio::io::split(slow.0);
    tokio::spawn(async move {
        write.write_all(&frames).await.unwrap();
        std::future::pending::<()>().await;
    });
    let mut answers = vec![0; expected.len()];
    for chunk in answers.chunks_mut(8) {
        sleep(Duration::from_millis(900)).await;
        read.read_exact(chunk).await.unwrap();
    }
    assert_eq!(text(&answers), text(&expected));
    assert_eq!(server.metrics().slow.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_stalls_because_the_server_does_not_read_keeps_its_time() {
    let server = TestServer::single();
    let stuck = server.client(SMALL_PIPE).await;
    let mut frames: Vec<u8> = (0..280).flat_map(|probe| release("job", probe)).collect();
    frames.extend(&release("job", 999)[..3]);
    let answers: Vec<u8> = (0..280)
        .flat_map(|probe| numbered(b'N', probe, "job"))
        .collect();
    let (mut read, mut write) = tokio::io::split(stuck.0);
    let sending = tokio::spawn(async move {
        write.write_all(&frames).await.unwrap();
        write
    });
    // Some answers are taken now and then, so it is not slow, but it is not read from either.
    let mut taken = vec![0; answers.len()];
    let (slowly, at_once) = taken.split_at_mut(12 * 20);
    for chunk in slowly.chunks_mut(12) {
        sleep(Duration::from_millis(900)).await;
        read.read_exact(chunk).await.unwrap();
    }
    read.read_exact(at_once).await.unwrap();
    assert_eq!(text(&taken), text(&answers));
    let mut write = sending.await.unwrap();
    sleep(Duration::from_secs(4)).await;
    write.write_all(&release("job", 999)[3..]).await.unwrap();
    let mut last = [0; 13];
    read.read_exact(&mut last).await.unwrap();
    assert_eq!(text(&last), text(&numbered(b'N', 999, "job")));
}

#[tokio::test]
async fn a_client_that_does_not_read_from_a_real_socket_is_cut_as_well() {
    let server = serve().await;
    let mut stuck = TestClient::authenticated(&server).await;
    let frame = release(&"k".repeat(128), 1);
    let frames = frame.repeat(1000);
    let start = Instant::now();
    let mut sent = 0;
    while server.view().metrics().slow.get() == 0 {
        assert!(
            start.elapsed() < TEST_TIMEOUT,
            "a client that never reads is still connected"
        );
        // It writes whenever the server reads, frame after frame.
        let rest = &frames[sent % frames.len()..];
        if let Ok(Ok(count)) = timeout(Duration::from_millis(50), stuck.0.write(rest)).await {
            sent += count;
        }
    }
    assert_eq!(server.view().metrics().malformed.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_session_reads_ahead_of_a_busy_driver_by_a_few_reads_only() {
    let mut server = TestServer::single();
    let (sender, messages) = mpsc::channel(1024);
    server.inbox.messages = sender;
    let mut client = server.client(LARGE_PIPE).await;
    client.send(acquire("k", 0, 1, 1).repeat(50_000)).await;
    // The clock moves only when nothing else can go on.
    sleep(Duration::from_secs(1)).await;
    assert!(messages.len() < 10, "{} reads", messages.len());
}

/// Returns a server with two slots, which a holder of `job` and a waiter have taken.
pub(super) async fn crowded() -> (TestServer, u64, [TestClient<DuplexStream>; 2]) {
    let server = TestServer::single_with(config(2, None));
    let (mut first, mut waiter) = (
        server.client(LARGE_PIPE).await,
        server.client(LARGE_PIPE).await,
    );
    let token = first.acquire("job").await;
    waiter.queue("job", 8).await;
    (server, token, [first, waiter])
}

#[tokio::test(start_paused = true)]
async fn a_spare_slot_serves_a_release_but_no_acquire() {
    let (server, token, [_first, mut waiter]) = crowded().await;
    let mut spare = server.client(LARGE_PIPE).await;
    spare.send(acquire("free", 0, 30, 9)).await;
    run_until_idle().await;
    spare.send(release("job", token)).await;
    spare.expect(numbered(b'R', token, "job")).await;
    spare.expect_last("Enot_active\n").await;
    waiter.expect(granted("job", token + 1, 8)).await;
    assert_eq!(waiter.acquire("free").await, token + 2);
    assert_eq!(server.metrics().malformed.get(), 0);
    // Nothing waits any more, so the limit is as strict as ever.
    server.connect(LARGE_PIPE).expect_last("").await;
}

#[tokio::test(start_paused = true)]
async fn spare_slots_are_bounded_and_no_client_can_stay_on_one() {
    let (server, _, _clients) = crowded().await;
    let mut kept = Vec::new();
    for _ in 0..2 {
        for _ in 0..SPARE_SLOTS {
            kept.push(server.client(LARGE_PIPE).await);
        }
        server.connect(LARGE_PIPE).expect_last("").await;
        sleep(Duration::from_millis(1010)).await;
    }
    for mut client in kept {
        client.expect_last("Enot_active\n").await;
    }
}
