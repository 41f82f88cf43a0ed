//! A program that uses the public API of `client` and `wire`. Each release keeps a copy of it as it
//! was then, so add a call here for each new item.

use std::time::{Duration, Instant};

use client::{Acquire, Client, ClientBuilder, Error, Key, Leadership, ReleaseOutcome, Ticket};
use client::{BusyCause, Holder, Leaders, Loss, Tickets, Tls, Token, Watch, blocking, testing};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Runs against the server at `address`, which needs no auth token.
pub(super) fn run(address: &str) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client: Client = runtime.block_on(async { builder(address).build().expect("it is valid") });
    let task = runtime.spawn(use_client(client));
    runtime.block_on(task).expect("no panic").expect("no error");
    runtime
        .block_on(use_retries_and_reports(address))
        .expect("no error");
    use_blocking_client(address).expect("no error");
    let task = runtime.spawn(use_level_2(builder(address)));
    runtime.block_on(task).expect("no panic").expect("no error");
    use_blocking_level_2(&builder(address).build_blocking().expect("it is valid"))
        .expect("no error");
    use_testing().expect("no error");
    use_tls();
    use_wire();
    use_wire_level_2();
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

async fn use_retries_and_reports(address: &str) -> Result<(), Error> {
    let missing = builder(address)
        .token_file("missing")
        .ca_file("missing.pem")
        .build();
    assert!(matches!(missing, Err(Error::InvalidInput(_))));
    let _ = builder(address).tls_source(|| None);
    let client = builder(address).token_source(|| None).build()?;
    let request = client.lock_all(["reports"], SECOND).lease(MINUTE).retry();
    let tickets: client::TicketSet = request.notice(SECOND).max_hold(MINUTE).detailed().await?;
    assert!(!tickets.is_lost() && tickets.hold_remaining().is_some());
    let nested = client.try_lock("reports", SECOND).on_retry(|_| ());
    let failure: client::AcquireError = nested.detailed().await.expect_err("it is held");
    assert!(failure.is_nested && failure.busy_cause.is_none() && !failure.error.is_lock_lost());
    let obstacle: Option<client::Obstacle> = failure.obstacle;
    assert_eq!(obstacle, client.obstacle());
    client.watch("reports").on_contact(|_| ()).next().await?;
    client.leaders("reports").on_contact(|_| ()).next().await?;
    let ticket = client.lock("lasting", SECOND).renew_until_refused().await?;
    assert!(!ticket.is_lost());
    let (claim, token) = (ticket.claim().expect("a claim"), ticket.detach());
    let released = client.release_claimed("lasting", token, claim).await?;
    assert_eq!(released, ReleaseOutcome::Released);
    client::testing::Server::new().fail_next(client::testing::Fault::Busy);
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

async fn use_level_2(builder: ClientBuilder) -> Result<(), Error> {
    let client = builder.build()?;
    let request = client.lock("renewed", SECOND).wait_forever().lease(MINUTE);
    let ticket = request.label("me").renew().max_hold(10 * MINUTE).await?;
    assert!(!ticket.renew().await?.is_zero() && ticket.loss().is_none());
    tokio::spawn(ticket.renewed()).abort();
    let claim: client::Claim = ticket.claim().expect("level 2 has claims");
    client
        .renew("renewed", ticket.token(), claim, MINUTE)
        .await?;
    let label: client::Label = "me".parse().expect("a valid label");
    let holders = [Holder {
        token: ticket.token(),
        label,
    }];
    assert_eq!(client.holders("renewed").await?, holders);
    let mut watch: Watch = client.watch("renewed");
    assert_eq!(watch.next().await?, holders);
    let _ = client.release("renewed", ticket.token()).await?;
    assert!(watch.next().await?.is_empty());
    assert!(matches!(ticket.renew().await, Err(Error::LockLost)));
    assert_eq!(ticket.lost().await, Loss::Refused);
    assert_eq!(ticket.release().await?, ReleaseOutcome::NotCurrent);

    let _reader = client.lock("read", SECOND).shared().await?;
    let _permit = client.lock("read", SECOND).permits(2).await?;
    let request: Acquire<Tickets> = client.lock_all(["b", "a"], SECOND).wait(MINUTE);
    let tickets: Tickets = request.clone().await?;
    assert!(tickets.token("a") < tickets.token("b") && tickets.iter().count() < client::KEYS_MAX);
    assert!(!tickets.renew().await?.is_zero() && !tickets.remaining().is_zero());
    assert_eq!(tickets.loss(), None);
    tokio::spawn(tickets.lost()).abort();
    tokio::spawn(tickets.renewed()).abort();
    assert_eq!(tickets.release().await?, ReleaseOutcome::Released);
    request.clone().run(async |_: &Tickets| ()).await?;
    let _: Vec<(Key, Token)> = request.await?.detach();

    let leadership = client.elect("election", "me", MINUTE, SECOND).await?;
    let mut leaders: Leaders = client.leaders("election");
    assert_eq!(leaders.next().await?, client.leader("election").await?);
    assert_eq!(leadership.loss(), None);
    assert_eq!(leadership.resign().await?, ReleaseOutcome::Released);
    assert_eq!(client.busy_cause(), None);
    let _ = [BusyCause::Limit, BusyCause::Quarantine, BusyCause::DiskFull].map(|c| c.to_string());
    let _ = (
        Error::Forbidden,
        Error::Unsupported,
        Loss::Expired,
        Loss::MaxHold,
    );
    let _: fn() -> Result<ClientBuilder, Error> = ClientBuilder::from_env;
    client.close().await;
    Ok(())
}

fn use_blocking_level_2(client: &blocking::Client) -> Result<(), Error> {
    let request = client
        .lock("blocking-read", SECOND)
        .wait_forever()
        .label("me");
    let ticket = request
        .clone()
        .shared()
        .renew()
        .max_hold(10 * MINUTE)
        .acquire()?;
    let claim = ticket.claim().expect("level 2 has claims");
    client.renew(ticket.key(), ticket.token(), claim, ticket.renew()?)?;
    let mut watch: blocking::Watch = client.watch("blocking-read");
    assert_eq!(watch.next()?, client.holders("blocking-read")?);
    request.permits(2).run(|_| ())?;

    let request: blocking::Acquire<Tickets> = client.lock_all(["c", "d"], SECOND).wait(MINUTE);
    let tickets: blocking::Tickets = request.clone().acquire()?;
    assert!(!tickets.renew()?.is_zero() && tickets.token("c").is_some());
    assert_eq!(tickets.release()?, ReleaseOutcome::Released);
    request.clone().run(|_: &blocking::Tickets| ())?;
    assert_eq!(request.acquire()?.detach().len(), 2);

    let leadership = client.elect("blocking-election", "me", MINUTE, SECOND)?;
    let mut leaders: blocking::Leaders = client.leaders("blocking-election");
    assert_eq!(leaders.next()?, client.leader("blocking-election")?);
    assert_eq!(leadership.resign()?, ReleaseOutcome::Released);
    assert_eq!(client.busy_cause(), None);
    let _: fn(&blocking::Ticket) -> Result<Loss, Error> = blocking::Ticket::lost;
    let _: fn(&blocking::Ticket) -> Result<(), Error> = blocking::Ticket::renewed;
    let _: fn(&blocking::Tickets) -> Result<Loss, Error> = blocking::Tickets::lost;
    let _: fn(&blocking::Tickets) -> Result<(), Error> = blocking::Tickets::renewed;
    Ok(())
}

fn use_testing() -> Result<(), Error> {
    let server = testing::Server::new();
    let client = server.blocking_client()?;
    use_blocking_level_2(&client)?;
    let ticket = client.lock("forced", SECOND).acquire()?;
    assert_eq!(server.holders("forced")[0].token, ticket.token());
    server.release_by_force("forced");
    assert!(matches!(ticket.renew(), Err(Error::LockLost)));
    let _: fn(&testing::Server) -> Result<Client, Error> = testing::Server::client;
    Ok(())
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

fn use_wire_level_2() {
    use wire::level2::{self, Cause, Claim, Decode, Label, Level, Limit, Reply, Request, Version};

    let key = Key::from_bytes(b"key").expect("a valid key");
    let claim = Claim::new([1; level2::CLAIM_BYTES]).expect("it is not all zeros");
    let label = Label::from_bytes(&[b'l'; level2::LABEL_BYTES_MAX]).expect("a valid label");
    let limit = Limit::new(2).expect("a valid limit");
    let lease = wire::Lease::from_seconds(30).expect("a valid lease");
    let (token, owner, wait) = (Token::new(7), wire::Owner(8), wire::Wait(9));
    for request in [
        Request::Hello,
        Request::Claim(level2::Acquire {
            wait,
            lease,
            owner,
            limit,
            claim,
            attempt: 1,
            key: key.clone(),
            label: label.clone(),
        }),
        Request::Renew(level2::Renew {
            lease,
            owner,
            token,
            claim,
            key: key.clone(),
        }),
        Request::Withdraw(level2::Withdraw {
            owner,
            token: Some(token),
            claim,
            key: key.clone(),
        }),
        Request::Watch(level2::Watch {
            wait,
            owner,
            after: Version(1),
            key: key.clone(),
        }),
    ] {
        let mut bytes = Vec::new();
        level2::encode_request(&request, &mut bytes);
        assert!(request.level() <= Level::Two && bytes.len() <= level2::FRAME_BYTES_MAX);
        assert_eq!(
            level2::decode_request(&bytes, Level::Two),
            Decode::Complete(request, bytes.len())
        );
    }
    let holders = level2::Holders {
        version: Version(1),
        holders: vec![Holder { token, label }],
    };
    for reply in [
        Reply::Level(Level::Two),
        Reply::Claimed {
            token,
            owner,
            waited_ms: 1,
            key: key.clone(),
        },
        Reply::Refused {
            owner,
            cause: Cause::Ended,
            key: key.clone(),
        },
        Reply::Renewed {
            owner,
            lease_ms: 1,
            key: key.clone(),
        },
        Reply::Withdrawn {
            owner,
            released: true,
            key: key.clone(),
        },
        Reply::Holders {
            owner,
            holders: holders.into(),
            key,
        },
        Reply::Error(level2::Reason::BadLimit),
    ] {
        let mut bytes = Vec::new();
        level2::encode_reply(&reply, &mut bytes);
        assert!(bytes.len() <= level2::REPLY_BYTES_MAX);
        assert_eq!(
            level2::decode_reply(&bytes),
            Decode::Complete(reply, bytes.len())
        );
    }
}
