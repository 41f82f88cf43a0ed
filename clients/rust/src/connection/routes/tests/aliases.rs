//! The routes of a client that lists aliases, in the notation of `clients/route-examples.txt`.

use std::path::Path;

use super::{DisconnectReason, Fixture, Routes, SessionMessage};

const FOLLOWED_MAX: usize = 8;

fn play(script: &str) -> Fixture {
    let (mut f, mut ms) = (Fixture::new(0), 0);
    let lines = script.lines().filter(|line| !line.starts_with('#'));
    let steps = lines.flat_map(|line| line.split_terminator(", ").map(move |step| (step, line)));
    for (step, line) in steps {
        let words: Vec<_> = step.split(' ').map(str::to_owned).collect();
        let (index, now) = (|| words[1].parse::<usize>().unwrap(), f.at(ms));
        match words[0].as_str() {
            verb @ ("lists" | "follows") => {
                let followed_max = if verb == "follows" { FOLLOWED_MAX } else { 0 };
                f.routes = Routes::new(words[1..].to_vec()).following(followed_max);
                f.sessions.resize_with(words.len() + followed_max, || None);
                (0..words.len() - 1).for_each(|index| f.connect_at(index, ms));
            }
            "says" => _ = f.routes.leader_announced(index(), &words[2], now),
            "serves" => f.routes.served(index()),
            "refuses" => f
                .routes
                .disconnected(index(), DisconnectReason::Refused, now),
            "opens" => f.connect_at(index(), ms),
            "after" => ms += words[1].parse::<u64>().unwrap(),
            _ => {
                let chosen = f.choice(ms).map_or("-".into(), |index| index.to_string());
                assert_eq!(format!("chooses {chosen}"), step, "{line}");
            }
        }
    }
    f
}

#[test]
fn connections_are_chosen_as_in_the_other_libraries() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    // Only the published package has this file, and it lacks the examples.
    if folder.join("Cargo.toml.orig").exists() {
        return;
    }
    let examples = std::fs::read_to_string(folder.join("../route-examples.txt"));
    assert!(play(&examples.unwrap()).routes.is_connected());
}

#[test]
fn calls_move_after_a_change_and_not_after_old_news() {
    for (news, moves) in [("says 1 Y", true), ("says 2 Y", false)] {
        let mut f = play(&format!("lists a b c, says 0 X, says 1 X, {news}"));
        let message = f.sessions[0].as_mut().unwrap().try_recv();
        assert_eq!(matches!(message, Ok(SessionMessage::Superseded)), moves);
    }
}

#[test]
fn a_leader_that_returns_on_its_old_connection_counts_as_one() {
    let deposed = "lists a b, says 0 X, says 1 X, after 100, serves 0, says 1 Y";
    assert!(!play(deposed).routes.has_leader());
    let returned = play(&format!("{deposed}, says 1 X, chooses 0"));
    assert!(returned.routes.has_leader());
}
