//! The server against peers that are wrong, hostile or silent, and while it is full or stopping.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::clock::without_timers;
use super::nodes::*;
use crate::transport::connection::Connection;
use crate::transport::handshake::ConnectionKind;
use crate::transport::messages::{self, MessageKind};
use crate::transport::{CONTROL_BYTES_MAX, Dialer, Error, Identity, ProbeResult, Refusal};

/// Node 1, which dials a server.
struct TestDialer {
    dialer: Dialer,
    address: String,
}

impl TestDialer {
    /// Creates a dialer for `server` with the right secret.
    fn new(server: &TestServer) -> Self {
        Self::with_identity(server, Identity::new(1, Some(CLUSTER), &[SECRET]))
    }

    fn with_identity(server: &TestServer, identity: Identity) -> Self {
        Self {
            dialer: Dialer::new(Arc::new(identity)),
            address: server.address.clone(),
        }
    }

    async fn dial(
        &self,
        kind: ConnectionKind,
        expected_node_id: Option<u64>,
    ) -> Result<Connection, Error> {
        self.dialer
            .dial(&self.address, kind, expected_node_id)
            .await
    }

    /// Opens a control connection, which must be accepted.
    async fn connection(&self) -> Connection {
        let dialled = self.dial(ConnectionKind::Control, None).await;
        dialled.expect("the server accepts")
    }

    async fn control(&self, request: &[u8]) -> Result<Vec<u8>, Error> {
        // Long, because the machine may be busy with other tests.
        let time_limit = Duration::from_secs(10);
        let dialer = &self.dialer;
        let request = request.to_vec();
        dialer.control(&self.address, request, time_limit).await
    }
}

fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, expected: Refusal) {
    assert!(
        matches!(&result, Err(Error::Refused(refusal)) if *refusal == expected),
        "{result:?}"
    );
}

async fn assert_closed(connection: &mut Connection) {
    let end = connection.next_frame().await;
    assert!(matches!(end, Ok(None) | Err(Error::Lost(_))), "{end:?}");
}

/// Sends bytes and waits until the server closes the connection. Returns how long that took.
async fn closed_after(address: &str, bytes: &[u8]) -> Duration {
    let began = Instant::now();
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut rest = Vec::new();
    match tokio::time::timeout(SOON, stream.read_to_end(&mut rest))
        .await
        .unwrap()
    {
        Ok(_) => assert!(rest.is_empty(), "the server answered {rest:?}"),
        Err(error) => assert_eq!(error.kind(), io::ErrorKind::ConnectionReset),
    }
    began.elapsed()
}

#[tokio::test]
async fn garbage_and_false_lengths_close_the_connection_at_once() {
    let server = server(&identity(2));
    let mut long_noise = vec![0, 0, 4, 0];
    long_noise.extend([0xA5; 1024]);
    for bytes in [
        &[0xFF; 4][..],
        &[0, 0, 4, 1],
        b"GET / HTTP/1.1\r\nhost: x\r\n\r\n",
        &[0, 0, 0, 0],
        &[0, 0, 0, 3, 1, 2, 3],
        &long_noise,
    ] {
        println!("sending {bytes:?}");
        without_timers(closed_after(&server.address, bytes)).await;
    }
    // Other peers are served as before.
    let answer = without_timers(TestDialer::new(&server).control(b"hi")).await;
    assert!(answer.is_ok(), "{answer:?}");
}

#[tokio::test]
async fn silence_and_half_a_frame_are_closed_by_the_timeout() {
    let server = server(&identity(2));
    let half = [0, 0, 0, 100, b'T', b'K', b'T'];
    let (silent, halved) = tokio::join!(
        closed_after(&server.address, &[]),
        closed_after(&server.address, &half)
    );
    for took in [silent, halved] {
        assert!(
            took >= Duration::from_secs(2) && took < Duration::from_secs(8),
            "{took:?}"
        );
    }
}

#[tokio::test]
async fn an_authenticated_peer_cannot_announce_a_frame_above_the_greatest_length() {
    let server = server(&identity(2));
    let mut connection = TestDialer::new(&server).connection().await;
    connection.send_raw(&[0xFF; 4]).await;
    assert_closed(&mut connection).await;
}

/// Passes frames on from `from` to `to` until one side ends, with one bit changed in the frame with
/// this number.
async fn pass_on(from: OwnedReadHalf, to: OwnedWriteHalf, changed: Option<usize>) {
    let (mut from, mut to) = (BufReader::new(from), to);
    for number in 0.. {
        let Ok(length) = from.read_u32().await else {
            return;
        };
        let mut frame = vec![0; length as usize];
        from.read_exact(&mut frame).await.unwrap();
        if changed == Some(number) {
            *frame.last_mut().expect("no frame is empty") ^= 1;
        }
        let frame = [&length.to_be_bytes()[..], &frame].concat();
        if to.write_all(&frame).await.is_err() {
            return;
        }
    }
}

/// Sends a control request through an attacker on the path, who changes one bit in the frame with
/// this number from the dialer or from the server.
async fn control_through_attacker(
    from_dialer: Option<usize>,
    from_server: Option<usize>,
) -> Result<Vec<u8>, Error> {
    let server = server(&identity(2));
    let attacker = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut dialer = TestDialer::new(&server);
    dialer.address = attacker.local_addr().unwrap().to_string();
    let attack = async {
        let (dialer, _) = attacker.accept().await.unwrap();
        let server = TcpStream::connect(&server.address).await.unwrap();
        let (dialer, server) = (dialer.into_split(), server.into_split());
        tokio::join!(
            pass_on(dialer.0, server.1, from_dialer),
            pass_on(server.0, dialer.1, from_server)
        );
    };
    let request = dialer.control(b"a request");
    tokio::join!(request, attack).0
}

#[tokio::test]
async fn a_frame_that_is_changed_on_its_way_is_not_taken() {
    assert!(control_through_attacker(None, None).await.is_ok());
    // Each side sends two frames for the handshake before.
    let request = control_through_attacker(Some(2), None).await;
    assert!(matches!(request, Err(Error::Lost(_))), "{request:?}");
    let answer = control_through_attacker(None, Some(2)).await;
    assert!(matches!(answer, Err(Error::Untrusted(_))), "{answer:?}");
}

#[tokio::test]
async fn control_requests_need_neither_raft_nor_a_cluster() {
    let server = server(&Arc::new(Identity::new(7, None, &[SECRET])));
    let dialer = TestDialer::with_identity(&server, Identity::new(8, None, &[SECRET]));
    let answer = dialer.control(b"who are you").await.unwrap();
    assert_eq!(answer, [&8_u64.to_be_bytes()[..], b"who are you"].concat());
    let refused = dialer.dial(ConnectionKind::Raft, None).await;
    assert_refused(refused, Refusal::NoCluster);
}

#[tokio::test]
async fn a_control_request_above_the_greatest_length_is_not_served() {
    let server = server(&identity(2));
    let dialer = TestDialer::new(&server);
    let request = vec![1; CONTROL_BYTES_MAX + 1];
    assert!(dialer.control(&request).await.is_err());
    // The answer has the dialer's id before the request.
    let request = vec![1; CONTROL_BYTES_MAX - 8];
    assert!(dialer.control(&request).await.is_ok());
}

#[tokio::test]
async fn another_secret_is_refused_with_a_clear_reason() {
    let server = server(&identity(2));
    let other = Identity::new(1, Some(CLUSTER), &[b"another secret"]);
    let dialer = TestDialer::with_identity(&server, other);
    assert_refused(dialer.control(&[]).await, Refusal::Secret);
}

#[tokio::test]
async fn while_the_secret_is_changed_one_that_both_know_is_enough() {
    let both = [&b"new"[..], b"old"];
    let cases = [
        (&both[1..], &both[..]),
        (&both, &both[1..]),
        (&both[..1], &both),
        (&both, &both[..1]),
    ];
    for (dialer, acceptor) in cases {
        let server = server(&Arc::new(Identity::new(2, Some(CLUSTER), acceptor)));
        let identity = Identity::new(1, Some(CLUSTER), dialer);
        let dialer_node = TestDialer::with_identity(&server, identity);
        let answer = dialer_node.control(&[]).await;
        assert!(answer.is_ok(), "{dialer:?} {acceptor:?}: {answer:?}");
    }
    let server = server(&Arc::new(Identity::new(2, Some(CLUSTER), &both[..1])));
    let old = TestDialer::with_identity(&server, Identity::new(1, Some(CLUSTER), &both[1..]));
    assert_refused(old.control(&[]).await, Refusal::Secret);
}

#[tokio::test]
async fn another_cluster_and_another_id_are_refused() {
    let server = server(&identity(2));
    let other = Identity::new(1, Some(CLUSTER + 1), &[SECRET]);
    let dialer = TestDialer::with_identity(&server, other);
    assert_refused(dialer.control(&[]).await, Refusal::OtherCluster);

    let dialer = TestDialer::new(&server);
    let refused = dialer.dial(ConnectionKind::Control, Some(3)).await;
    assert_refused(refused, Refusal::OtherNode { node_id: 2 });
}

#[tokio::test]
async fn a_starting_node_refuses_raft_and_serves_it_once_it_runs() {
    let starting = server(&identity(2));
    let dialer = TestDialer::new(&starting);
    let refused = dialer.dial(ConnectionKind::Raft, Some(2)).await;
    assert_refused(refused, Refusal::NotReady);

    let running = node(2, false).await;
    let dialer = TestDialer::new(&running.server);
    let dialled = dialer.dial(ConnectionKind::Raft, Some(2)).await;
    assert!(dialled.is_ok(), "{dialled:?}");
    running.stop().await;
}

#[tokio::test]
async fn a_joined_node_uses_its_cluster_id_from_the_next_handshake_on() {
    let newcomer = Arc::new(Identity::new(2, None, &[SECRET]));
    let server = server(&newcomer);
    newcomer.set_cluster_id(CLUSTER).unwrap();
    newcomer.set_cluster_id(CLUSTER).unwrap();
    assert!(newcomer.set_cluster_id(CLUSTER + 1).is_err());
    let dialer = TestDialer::new(&server);
    let refused = dialer.dial(ConnectionKind::Raft, Some(2)).await;
    assert_refused(refused, Refusal::NotReady);
}

#[tokio::test]
async fn a_full_server_says_so_and_keeps_its_peers() {
    let server = server(&identity(2));
    let dialer = TestDialer::new(&server);
    let mut peer = dialer.connection().await;
    let mut others = Vec::new();
    let busy = loop {
        match dialer.dial(ConnectionKind::Control, None).await {
            Err(error) => break error,
            Ok(connection) => others.push(connection),
        }
        assert!(others.len() < 192, "no connection was refused");
    };
    assert!(matches!(busy, Error::Refused(Refusal::Busy)), "{busy:?}");

    // Connections that have not authenticated have slots of their own, and take none of a peer's.
    let silent = silent_connections(&server.address, 500).await;
    let request = Bytes::from_static(b"still here");
    peer.send(|out| messages::encode(MessageKind::Control, &request, out))
        .await
        .unwrap();
    assert!(peer.expect_frame().await.is_ok());

    drop((silent, others));
    let dialled = tokio::time::timeout(SOON, async {
        while dialer.control(&[]).await.is_err() {
            tokio::task::yield_now().await;
        }
    });
    dialled.await.expect("slots become free again");
}

#[tokio::test]
async fn silent_connections_keep_no_peer_out() {
    let server = server(&identity(2));
    let _silent = silent_connections(&server.address, 500).await;
    let answer = TestDialer::new(&server).control(&[]).await;
    assert!(answer.is_ok(), "{answer:?}");
}

/// Opens connections that send nothing, from another address than a peer's.
async fn silent_connections(address: &str, count: usize) -> Vec<TcpStream> {
    testkit::open_files::raise_limit();
    let address = address.parse().unwrap();
    let mut connections = Vec::new();
    for _ in 0..count {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        connections.push(socket.connect(address).await.unwrap());
    }
    connections
}

#[tokio::test]
async fn shutdown_closes_every_socket_at_once() {
    let server = server(&identity(2));
    let dialer = TestDialer::new(&server);
    without_timers(async {
        let mut peer = dialer.connection().await;
        let mut silent = TcpStream::connect(&server.address).await.unwrap();
        // The server has accepted `silent` when it has answered a later connection.
        dialer.control(&[]).await.unwrap();

        server.peer_server.shutdown().await;
        assert_closed(&mut peer).await;
        assert!(matches!(silent.read(&mut [0; 1]).await, Ok(0) | Err(_)));
        let probed = dialer.dialer.probe(&server.address).await;
        assert_eq!(probed, ProbeResult::Refused);
    })
    .await;
}

#[tokio::test]
async fn dropping_the_server_closes_its_sockets() {
    let server = server(&identity(2));
    let mut peer = TestDialer::new(&server).connection().await;
    drop(server);
    assert_closed(&mut peer).await;
}
