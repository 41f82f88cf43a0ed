//! The server in front of a cluster's log.

use engine::{LeaderEpoch, Leadership, Status};

use super::log::{follower, leader};
use super::*;

/// Connects to a node that leads, which says so.
async fn connect(server: &TestServer) -> TestClient<DuplexStream> {
    let mut client = server.client(LARGE_PIPE).await;
    client.expect("Lown:1\n").await;
    client
}

fn releases(count: u64) -> Vec<u8> {
    (0..count)
        .flat_map(|number| release("job", number))
        .collect()
}

#[tokio::test]
async fn sessions_learn_who_leads_and_are_sent_there() {
    let (server, log) = follower();
    let mut early = server.client(LARGE_PIPE).await;
    log.follow("leader:1");
    early.expect("Lleader:1\n").await;
    let mut late = server.client(LARGE_PIPE).await;
    late.expect("Lleader:1\n").await;
    late.send(acquire("job", 5, 30, 1)).await;
    late.expect("Mleader:1\n").await;
    log.activate(1);
    early.expect("Lown:1\n").await;
    late.expect("Lown:1\n").await;
    late.send(release("job", 1)).await;
    late.expect("Enot_active\n").await;
}

#[tokio::test]
async fn without_a_leader_requests_are_refused_as_such() {
    let (server, _log) = follower();
    let mut client = server.client(LARGE_PIPE).await;
    client.send(acquire("job", 5, 30, 1)).await;
    client.expect("Eno_leader\n").await;
}

#[tokio::test]
async fn a_grant_is_answered_when_it_is_applied_and_not_before() {
    let (server, mut log) = leader();
    let mut client = connect(&server).await;
    client.send(acquire("job", 0, 30, 1)).await;
    let batch = log.next().await;
    let early = timeout(Duration::from_millis(50), client.0.read_u8()).await;
    assert!(early.is_err(), "{early:?}");
    log.apply(batch);
    client.expect(granted("job", 1, 1)).await;
}

#[tokio::test]
async fn a_leader_that_was_deposed_unseen_calls_no_key_held() {
    let (server, mut log) = leader();
    let mut client = connect(&server).await;
    client.send(acquire("job", 0, 30, 1)).await;
    log.apply_next().await;
    client.expect(granted("job", 1, 1)).await;
    // As long as it leads, one empty batch shows it that it does.
    client
        .send([acquire("job", 0, 30, 2), acquire("job", 0, 30, 3)].concat())
        .await;
    assert_eq!(log.apply_next().await, 0);
    client.expect(numbered(b'T', 2, "job")).await;
    client.expect(numbered(b'T', 3, "job")).await;
    // Another node leads and has freed the key: this one's batch is lost.
    client.send(acquire("job", 0, 30, 4)).await;
    let _lost = log.next().await;
    log.follow("leader:1");
    log.revoke(1);
    client.expect("Mleader:1\n").await;
}

#[tokio::test]
async fn at_most_four_batches_are_in_flight_and_the_rest_is_one_batch() {
    let (server, mut log) = leader();
    let mut client = connect(&server).await;
    let mut batches = Vec::new();
    for number in 0..4 {
        client.send(release("job", number)).await;
        batches.push(log.next().await);
    }
    for number in 4..10 {
        client.send(release("job", number)).await;
        run_until_idle().await;
    }
    assert!(log.proposed.try_recv().is_err());
    for batch in batches {
        assert_eq!(batch.1.commands.len(), 1);
        log.apply(batch);
    }
    assert_eq!(log.apply_next().await, 6);
    for number in 0..10 {
        client.expect(numbered(b'N', number, "job")).await;
    }
}

#[tokio::test]
async fn a_session_whose_acquire_was_proposed_is_closed_at_the_end_of_its_epoch() {
    let (server, mut log) = leader();
    let mut indeterminate = connect(&server).await;
    let mut idle = connect(&server).await;
    indeterminate.send(acquire("job", 5, 30, 1)).await;
    let batch = log.next().await;
    log.set_status(|status| {
        status.leadership = Leadership::Other("leader:1".to_owned());
        status.revoked = LeaderEpoch(1);
    });
    idle.expect("Lleader:1\n").await;
    let rest = indeterminate.rest().await;
    assert!(
        !rest.contains(&b'M') && !rest.contains(&b'E'),
        "{}",
        rest.escape_ascii()
    );
    // If the batch is applied later, no session is told of it.
    log.apply(batch);
    idle.send(release("job", 1)).await;
    idle.expect("Mleader:1\n").await;
}

#[tokio::test]
async fn a_revocation_that_overtakes_its_activation_still_holds() {
    let (server, log) = follower();
    let mut client = server.client(LARGE_PIPE).await;
    log.revoke(3);
    run_until_idle().await;
    log.activate(3);
    run_until_idle().await;
    client.send(acquire("job", 5, 30, 1)).await;
    client.expect("Enot_active\n").await;
}

#[tokio::test]
async fn when_the_node_has_ended_requests_are_refused() {
    let (server, log) = leader();
    let mut client = connect(&server).await;
    log.set_status(|status| {
        *status = Status {
            revoked: LeaderEpoch(u64::MAX),
            ..Status::default()
        };
    });
    run_until_idle().await;
    client.send(acquire("job", 5, 30, 1)).await;
    client.expect("Eno_leader\n").await;
}

#[tokio::test]
async fn releases_beyond_their_lane_wait_unread_and_none_is_refused() {
    const COUNT: u64 = 1500;
    let (server, mut log) = leader();
    let mut eager = connect(&server).await;
    let mut other = connect(&server).await;
    eager.send(releases(COUNT)).await;
    run_until_idle().await;
    assert_eq!(server.inbox.release_lane.available_permits(), 0);
    // Acquires of others go on.
    other.send(acquire("free", 0, 30, 1)).await;
    let mut commands = 0;
    while commands < COUNT as usize {
        commands += log.apply_next().await;
    }
    for number in 0..250 {
        eager.expect(numbered(b'N', number, "job")).await;
    }
    other.expect(granted("free", 1, 1)).await;
    for number in 250..COUNT {
        eager.expect(numbered(b'N', number, "job")).await;
    }
}

#[tokio::test]
async fn a_session_that_ends_gives_its_permits_of_the_release_lane_back() {
    let (server, mut log) = leader();
    let mut gone = connect(&server).await;
    gone.send(releases(1500)).await;
    run_until_idle().await;
    drop(gone);
    log.revoke(1);
    log.follow("leader:1");
    run_until_idle().await;
    while log.proposed.try_recv().is_ok() {}
    let mut client = server.client(LARGE_PIPE).await;
    client.expect("Lleader:1\n").await;
    client.send(release("job", 1)).await;
    client.expect("Mleader:1\n").await;
    run_until_idle().await;
    let permits = server.inbox.release_lane.available_permits();
    assert_eq!(permits, driver::RELEASES_IN_FLIGHT_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_batches_in_flight_and_refuses_the_rest() {
    let (server, mut log) = leader();
    let mut clients = Vec::new();
    for _ in 0..5 {
        clients.push(connect(&server).await);
    }
    let mut batches = Vec::new();
    for (number, client) in clients[..4].iter_mut().enumerate() {
        let key = format!("key-{number}");
        client.send(acquire(&key, 0, 30, 1)).await;
        batches.push(log.next().await);
    }
    clients[4].send(acquire("key-4", 0, 30, 1)).await;
    run_until_idle().await;

    let stop = tokio::spawn(server.stop());
    run_until_idle().await;
    for batch in batches {
        log.apply(batch);
    }
    for (number, client) in clients[..4].iter_mut().enumerate() {
        let key = format!("key-{number}");
        let granted = granted(&key, number as u64 + 1, 1);
        client
            .expect_last([granted, b"Enot_active\n".to_vec()].concat())
            .await;
    }
    clients[4].expect_last("Enot_active\n").await;
    stop.await.unwrap();
    assert!(log.proposed.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_stop_does_not_wait_for_a_log_that_stands_still() {
    let (server, mut log) = leader();
    let mut client = connect(&server).await;
    client.send(acquire("job", 0, 30, 1)).await;
    let _lost = log.next().await;
    let start = Instant::now();
    let stop = tokio::spawn(server.stop());
    // Its acquire may still be granted, so no reply would be true.
    client.expect_last("").await;
    client.finish().await;
    stop.await.unwrap();
    let taken = start.elapsed();
    assert!(taken < Duration::from_secs(3), "{taken:?}");
}

#[tokio::test(start_paused = true)]
async fn after_a_malformed_frame_answers_have_five_seconds() {
    let (server, mut log) = leader();
    let mut client = connect(&server).await;
    let start = Instant::now();
    client
        .send([acquire("job", 0, 30, 1), b"X".to_vec()].concat())
        .await;
    let batch = log.next().await;
    client.expect_last("Ebad_op\n").await;
    assert_eq!(start.elapsed(), Duration::from_secs(5));

    // The session of this grant is closed, so the next batch gives it back.
    log.apply(batch);
    assert_eq!(log.apply_next().await, 1);
    let mut other = connect(&server).await;
    other.send(acquire("job", 0, 30, 2)).await;
    log.apply_next().await;
    other.expect(granted("job", 2, 2)).await;
}

#[tokio::test(start_paused = true)]
async fn after_the_end_of_input_answers_have_five_seconds_as_well() {
    let (server, mut log) = leader();
    let mut client = connect(&server).await;
    let start = Instant::now();
    client.send(release("job", 1)).await;
    let _lost = log.next().await;
    client.finish().await;
    client.expect_last("").await;
    assert_eq!(start.elapsed(), Duration::from_secs(5));
}
