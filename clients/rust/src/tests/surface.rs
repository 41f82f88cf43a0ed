//! The public API as a whole: its traits, and the blocking twin of each method.

use super::*;
use crate::{Key, Label, LabelError, Leaders, Leadership, TicketSet, Watch};

const BLOCKING: [&str; 7] = [
    include_str!("../blocking/acquire.rs"),
    include_str!("../blocking/client.rs"),
    include_str!("../blocking/election.rs"),
    include_str!("../blocking/sticky.rs"),
    include_str!("../blocking/ticket.rs"),
    include_str!("../blocking/ticket_set.rs"),
    include_str!("../blocking/watch.rs"),
];
const ASYNCHRONOUS: [&str; 11] = [
    include_str!("../api/acquire.rs"),
    include_str!("../api/client.rs"),
    include_str!("../api/environment.rs"),
    include_str!("../error.rs"),
    include_str!("../api/election.rs"),
    include_str!("../api/run.rs"),
    include_str!("../api/sticky.rs"),
    include_str!("../api/ticket.rs"),
    include_str!("../api/ticket_set.rs"),
    include_str!("../connection/tls.rs"),
    include_str!("../api/watch.rs"),
];

/// A documented public method in a source file.
struct Method<'a> {
    of: &'a str,
    name: &'a str,
    /// Documentation and signature.
    head: &'a str,
}

fn methods(source: &str) -> Vec<Method<'_>> {
    let mut found = Vec::new();
    for block in source.split("\nimpl").skip(1) {
        for item in block.split("\n    }\n") {
            let mut keywords = ["    pub fn ", "    pub async fn "].into_iter();
            let Some((_, rest)) = keywords.find_map(|keyword| item.split_once(keyword)) else {
                continue;
            };
            found.push(Method {
                of: block
                    .split([' ', '<'])
                    .find(|word| !word.is_empty() && *word != "Held>")
                    .unwrap(),
                name: rest.split(['(', '<']).next().unwrap(),
                head: &item[..item.len() - rest.len() + rest.find('{').unwrap()],
            });
        }
    }
    found.retain(|method| !method.head.contains("#[doc(hidden)]"));
    assert!(!found.is_empty());
    found
}

#[test]
fn the_blocking_client_has_every_method() {
    let blocking: Vec<_> = BLOCKING.into_iter().flat_map(methods).collect();
    for Method { of, name, head } in ASYNCHRONOUS.into_iter().flat_map(methods) {
        // The other methods are those of shared types, or are reached through `Deref`.
        let waits = head.contains("pub async fn") || head.contains("-> impl Future");
        if waits || matches!(of, "Client" | "Acquire" | "Elect") {
            let has_twin = blocking
                .iter()
                .any(|twin| (twin.of, twin.name) == (of, name));
            assert!(has_twin, "{of}::{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn types_are_send_and_sync_and_futures_are_send() {
    fn shared<T: Send + Sync + std::fmt::Debug + 'static>() {}
    fn sendable(_: impl Future + Send) {}

    shared::<(
        Client,
        ClientBuilder,
        Acquire,
        crate::Elect,
        Ticket,
        Leadership,
        TicketSet,
        Watch,
        Leaders,
        Error,
        Key,
        Token,
    )>();
    #[cfg(feature = "tls-no-provider")]
    shared::<crate::Tls>();
    #[cfg(feature = "blocking")]
    {
        use crate::blocking::{Acquire, Client, Leadership, Ticket};
        shared::<(Client, Acquire, Ticket, Leadership)>();
    }
    let client = Server::alone().client();
    sendable(async {
        let (text, key) = ("k".to_owned(), Key::try_from("k").unwrap());
        client.wait_ready(ms(0)).await?;
        let _ = client.lock(&text, ms(0)).await?.release().await?;
        client.with_lock("k", ms(0), async |_| ()).await?;
        let _ = client.release(text, Token::new(1)).await?;
        let tickets = client.lock_all(["a", "b"], ms(0)).await?;
        let _ = (
            tickets.renew().await,
            tickets.lost().await,
            tickets.release().await,
        );
        let _ = client.elect(&key, "me").await?.resign().await?;
        let _ = (client.leader("k").await, client.leaders("k").next().await);
        let _ = client.acquire_sticky("k", "me", ms(1)).await?;
        let _ = client.renew_sticky("k", "me", None).await?;
        let _ = client.release_sticky("k", "me", None).await?;
        let work = async |_: &Ticket| Ok::<_, Error>(());
        let _ = client.once("k", by_id(), work).await?;
        client.close().await;
        client.lock(key, ms(0)).await
    });
}

#[test]
fn tokens_keys_and_labels_convert_and_compare_as_a_new_user_expects() {
    let token: Token = "7".parse().unwrap();
    assert_eq!((u64::from(token), i64::try_from(token)), (7, Ok(7)));
    assert!(i64::try_from(Token::new(u64::MAX)).is_err());
    assert!("-7".parse::<Token>().is_err());
    let (key, label) = (Key::try_from("k").unwrap(), Label::try_from("me").unwrap());
    assert_eq!((key.as_ref(), label.as_ref()), ("k", "me"));
    let text = String::from("me");
    assert_eq!([label == "me", "me" == label, label == text], [true; 3]);
    assert_eq!(
        [label == "you", key == "j", key == "k"],
        [false, false, true]
    );
    assert_eq!(Label::try_from("\n"), Err(LabelError::Newline));
}

#[cfg(feature = "testing")]
#[tokio::test(start_paused = true)]
#[deny(unused_must_use)]
async fn several_keys_are_locked_listed_and_released_as_a_new_user_expects() -> Result<(), Error> {
    let server = crate::testing::Server::new();
    let (client, keys): (_, &[&str]) = (server.client()?, &["b", "a"]);
    let first = client.lock("a", ms(0)).shared().await?;
    let tickets = client.lock_all(keys, ms(0)).shared().await?;
    let mut listed = Vec::new();
    for ticket in &tickets {
        listed.push((ticket.key().as_str(), ticket.slot()));
    }
    assert_eq!(listed, [("a", Some(1)), ("b", Some(0))]);
    assert_eq!(server.holders("a"), client.holders("a").await?);
    first.release().await?;
    tickets.release().await?;
    Ok(())
}

#[cfg(feature = "serde")]
#[test]
fn keys_and_tokens_are_serialized_as_text_and_number() {
    let read = serde_json::from_str::<(Key, Token)>;
    let grant = read(r#"["k",7]"#).unwrap();
    assert_eq!(serde_json::to_string(&grant).unwrap(), r#"["k",7]"#);
    assert!(read(r#"["no key",7]"#).is_err());
}

#[tokio::test(start_paused = true)]
async fn no_secret_is_printed() {
    let (_server, client, mut peer) = level4::connected4().await;
    let (ticket, _) = level4::hold(&client, &mut peer, Acquire::renew).await;
    let (builder, request) = (Client::builder().token("secret"), client.lock("k", ms(0)));
    let printed = format!(
        "{builder:?} {client:?} {request:?} {ticket:?} {:?}",
        ticket.claim()
    );
    let claim = ticket.claim().unwrap();
    for secret in [&b"secret"[..], &claim.to_bytes()] {
        let bytes = format!("{secret:?}");
        assert!(
            !printed.contains(bytes.trim_matches(['[', ']'])),
            "{printed}"
        );
        assert!(
            !printed.contains(&*String::from_utf8_lossy(secret)),
            "{printed}"
        );
    }
}
