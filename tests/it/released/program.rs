//! A program that uses the public API of `client` and `wire`. Each release keeps a copy of it as it
//! was then, so add a call here for each new item.

use std::time::{Duration, Instant};

use client::{Acquire, Client, ClientBuilder, Error, Key, Leadership, ReleaseOutcome, Ticket};
use client::{Tls, Token, blocking};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Runs against the server at `address`, which needs no auth token.
pub(super) fn run(address: &str) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client: Client = runtime.block_on(async { builder(address).build().expect("it is valid") });
    let task = runtime.spawn(use_client(client));
    runtime.block_on(task).expect("no panic").expect("no error");
    use_blocking_client(address).expect("no error");
    use_tls();
    use_wire();
}

fn builder(address: &str) -> ClientBuilder {
    Client::builder()
        .addresses([address])
        .follow_leader(false)
        .token("")
        .probing(true)
        .acquires_max(client::ADDRESSES_MAX)
}

async fn use_client(client: Client) -> Result<(), Error> {
    client.wait_ready(MINUTE).await?;
    assert!(client.is_connected() && client.unlisted_leader().is_none());
    let key: Result<Key, client::KeyError> = Key::try_from("key");
    let key = key.expect("a valid key");
    let request: Acquire = client.lock(&key, SECOND).wait(client::DEFAULT_WAIT);
    let request = request.lease(2 * MINUTE).await_answer().ask_again(|| ());
    let ticket: Ticket = request.clone().await?;
    assert_eq!(ticket.key(), &key);
    assert!(ticket.remaining() > client::DEFAULT_LEASE && ticket.valid_until() > Instant::now());
    tokio::spawn(ticket.lease_over()).abort();
    let first = ticket.token().get();

    let refused = client.clone().try_lock(&"key".to_owned(), SECOND).await;
    assert!(matches!(refused, Err(error @ Error::Timeout) if error.is_definitive()));
    assert_eq!(ticket.release().await?, ReleaseOutcome::Released);
    match client.release("key", Token::new(first)).await? {
        ReleaseOutcome::NotCurrent => {}
        ReleaseOutcome::Released | ReleaseOutcome::Over => panic!("it was released before"),
    }

    let second = request.clone().run(async |ticket| ticket.token()).await?;
    let third = client
        .with_lock("key", SECOND, async |ticket| ticket.token())
        .await?;
    let permit: Token = client
        .semaphore("pool", client::PERMITS_MAX, SECOND)
        .await?
        .detach();
    let leadership: Leadership = client.campaign("leader", MINUTE, SECOND).await?;
    assert!([Token::new(first), second, third, permit, leadership.token()].is_sorted());
    assert!(!leadership.is_lost());
    tokio::spawn(leadership.lost()).abort();
    assert_eq!(leadership.resign().await?, ReleaseOutcome::Released);

    let too_long = request.clone().lease(10 * MINUTE).await;
    let Err(Error::UnsupportedDuration { what, min, max }) = too_long else {
        panic!("{too_long:?}");
    };
    assert_eq!((what, min, max), ("lease", SECOND, 250 * SECOND));
    let too_short = client.lock("key", MINUTE).lease(SECOND).await;
    assert!(matches!(
        too_short,
        Err(Error::InsufficientLease { granted: false })
    ));
    client.close().await;
    assert!(matches!(request.await, Err(Error::Closed)));
    let _ = [
        Error::Busy,
        Error::Indeterminate,
        Error::Auth,
        Error::LeaseOver,
        Error::LockLost,
        Error::NotConnected,
        Error::NoLeader,
        Error::ClientCapacity,
        Error::Protocol,
        Error::UnknownReason {
            reason: String::new(),
            sent: false,
        },
    ];
    Ok(())
}

fn use_blocking_client(address: &str) -> Result<(), Error> {
    let client: blocking::Client = builder(address).build_blocking()?;
    client.wait_ready(MINUTE)?;
    assert!(client.is_connected() && client.unlisted_leader().is_none());
    let request: blocking::Acquire = client.lock("blocking", SECOND).wait(MINUTE).lease(MINUTE);
    let request = request.await_answer().ask_again(|| ());
    let ticket: blocking::Ticket = request.clone().acquire()?;
    assert!(!ticket.remaining().is_zero());
    let refused = client.clone().try_lock("blocking", SECOND).acquire();
    assert!(matches!(refused, Err(Error::Timeout)));
    assert_eq!(ticket.release()?, ReleaseOutcome::Released);
    let first = request.run(|ticket| ticket.token())?;
    assert!(first < client.with_lock("blocking", SECOND, |ticket| ticket.token())?);
    let token = client
        .semaphore("blocking-pool", 2, SECOND)
        .acquire()?
        .detach();
    assert_eq!(client.release("other", token)?, ReleaseOutcome::NotCurrent);
    let leadership: blocking::Leadership = client.campaign("blocking", MINUTE, SECOND)?;
    assert!(leadership.token() > token);
    assert_eq!(leadership.resign()?, ReleaseOutcome::Released);
    let _: fn(&blocking::Ticket) -> Result<(), Error> = blocking::Ticket::lease_over;
    let _: fn(&blocking::Leadership) -> Result<(), Error> = blocking::Leadership::lost;
    let _: ClientBuilder = blocking::Client::builder();
    client.close()
}

fn use_tls() {
    assert!(matches!(Tls::from_pem(""), Err(Error::InvalidInput(_))));
    assert!(matches!(
        Tls::from_pem_file("missing.pem"),
        Err(Error::Io(_))
    ));
    let _: fn() -> Result<Tls, Error> = Tls::system_roots;
    let _: fn(ClientBuilder, Tls) -> ClientBuilder = ClientBuilder::tls;
}

fn use_wire() {
    use wire::{Decode, KeyError, Lease, LeaseError, Nonce, Owner, Reason, Reply, Request, Wait};

    let key = Key::from_bytes(b"key").expect("a valid key");
    assert_eq!((key.as_str(), key.as_bytes()), ("key", &b"key"[..]));
    assert_eq!(Key::try_from(String::from(key.clone())), "key".parse());
    assert_eq!(Key::from_bytes(b""), Err(KeyError::Empty));
    assert_eq!(Lease::try_from(0), Err(LeaseError(0)));
    let lease = Lease::from_seconds(wire::LEASE_SECONDS_MAX).expect("a valid lease");
    assert_eq!((lease.seconds(), lease.nanos()), (250, Wait(250).nanos()));
    let (token, owner, wait) = (wire::Token::new(7), Owner(8), Wait(9));
    let json = serde_json::to_string(&(&key, token, owner, lease));
    assert_eq!(json.expect("plain data"), r#"["key",7,8,250]"#);

    let acquire = wire::Acquire {
        wait,
        lease,
        owner,
        key: key.clone(),
    };
    let release = wire::Release {
        token,
        key: key.clone(),
    };
    for request in [Request::Acquire(acquire), Request::Release(release)] {
        let mut bytes = Vec::new();
        wire::encode_request(&request, &mut bytes);
        assert_eq!(
            wire::decode_request(&bytes),
            Decode::Complete(request, bytes.len())
        );
    }
    for reply in [
        Reply::Granted {
            token,
            owner,
            key: key.clone(),
        },
        Reply::TimedOut {
            owner,
            key: key.clone(),
        },
        Reply::Busy {
            owner,
            key: key.clone(),
        },
        Reply::Released {
            token,
            key: key.clone(),
        },
        Reply::NotCurrent { token, key },
        Reply::Moved("a:1".to_owned()),
        Reply::Leader("a:1".to_owned()),
        Reply::Error(Reason::BadOp),
        Reply::Error(Reason::BadRequest),
        Reply::Error(Reason::BadLease),
        Reply::Error(Reason::BadKey),
        Reply::Error(Reason::LineTooLong),
        Reply::Error(Reason::AuthFailed),
        Reply::Error(Reason::NoLeader),
        Reply::Error(Reason::NotActive),
    ] {
        let mut bytes = Vec::new();
        wire::encode_reply(&reply, &mut bytes);
        assert_eq!(
            wire::decode_reply(&bytes),
            Decode::Complete(reply, bytes.len())
        );
    }
    for reason in Reason::ALL {
        assert_eq!(Reason::from_bytes(reason.as_str().as_bytes()), Some(reason));
    }
    assert_eq!(wire::decode_request(b"?"), Decode::Refused(Reason::BadOp));
    assert_eq!(wire::decode_line(b"a"), Decode::Incomplete(0));
    assert!(wire::is_address("a:1"));

    let nonce = Nonce::from_random([1; wire::NONCE_RANDOM_BYTES]);
    assert_eq!(
        wire::decode_challenge(&nonce.challenge()),
        Decode::Complete(nonce, 17)
    );
    let secret = wire::AuthToken::new("secret");
    let digest: [u8; wire::DIGEST_BYTES] = wire::digest(&secret, &nonce);
    assert!(!secret.is_empty() && wire::verify(&digest, &nonce, &[secret]));
    let _: [usize; 5] = [
        wire::ADDRESS_BYTES_MAX,
        wire::FRAME_BYTES_MAX,
        wire::HANDSHAKE_LINE_BYTES_MAX,
        wire::KEY_BYTES_MAX,
        wire::NONCE_BYTES,
    ];
    assert_eq!(wire::identify(&digest, &nonce, &[]), None);
    assert_eq!(
        wire::decode_unknown_reason(b"Enew\n").as_deref(),
        Some("new")
    );
}
