//! Level 4 in bytes. The coordinator's scripts have the rules of each attribute.

use std::time::UNIX_EPOCH;

use crate::harness::claims::{
    Claiming, Reply, Session, begin_run, renew, run_step, with, withdraw,
};
use crate::harness::metrics::Page;
use crate::harness::{Cluster, SETTLE, Server, eventually};

/// Sends bytes, and returns the next reply and its attributes.
fn ask(session: &mut Session, request: Vec<u8>) -> (Reply, String) {
    let (mut reply, mut attributes) = (session.ask(request), Vec::new());
    while reply.op == '+' {
        attributes.push(std::mem::replace(&mut reply, session.reply()).body);
    }
    (reply, attributes.join("|"))
}

fn naming(schedule: &str, rest: &str) -> Vec<u8> {
    with(
        &format!("schedule {schedule}|{rest}"),
        begin_run("job", 9, 0),
    )
}

#[test]
fn an_urgent_waiter_gets_the_slot_that_becomes_free() {
    let mut cluster = Cluster::start_with(1, &[]);
    let mut session = Session::over(cluster.leader_session());
    let permit = |number| Claiming {
        limit: 2,
        wait: 60,
        ..Claiming::new("pool", number)
    };
    session.hold(permit(1));
    let (second, slot) = ask(&mut session, with("details", permit(2).bytes()));
    assert_eq!(slot, "slot 1");
    session.send([permit(3).bytes(), with("urgent", permit(4).bytes())].concat());
    assert_eq!(session.ask(withdraw("pool", 2, second.fields[0])).op, 'd');
    let (next, slot) = ask(&mut session, Vec::new());
    assert_eq!((next.op, next.fields[1], &*slot), ('g', 4, "slot 1"));
}

#[test]
fn attributes_up_to_their_limit_are_refused_by_name_and_more_end_the_session() {
    let server = Server::single(&[]);
    let mut session = Session::connect(&server.address);
    let (text, value) = ("k".repeat(128), "v".repeat(508));
    let (frame, full) = (
        Claiming::reader(&text, 1, &text),
        format!("a {value}|b {value}"),
    );
    let (reply, attributes) = ask(&mut session, with(&full, frame.bytes()));
    assert_eq!((reply.op, reply.fields[1]), ('b', 4));
    assert!(attributes.starts_with("cause unknown_attribute|message a: "));
    session.hold(frame);
    let reply = session.ask(with(&(full + "|c"), frame.bytes()));
    assert_eq!((reply.op, &*reply.body), ('E', "line_too_long"));
}

#[test]
fn a_node_names_a_run_or_the_attribute_that_is_wrong() {
    let server = Server::single(&[]);
    let mut session = Session::connect(&server.address);
    let mut name = |schedule: &str, rest: &str| ask(&mut session, naming(schedule, rest)).1;
    let call = "tz Europe/Berlin|now 1806276590";
    let named =
        "id 2027-03-28T23:30Z|remember 172800|due 1806363000|tick 1806276600|next 1806363000";
    assert_eq!(
        name("30 1 * * *", call),
        format!("{named}|not_before 1806276600")
    );
    assert_eq!(name("30 1 * * *", "tz Europe/Berlin|now 1806276600"), named);
    assert_eq!(
        name("30 1 * * *", "tz Europe/Berlin|now 1806276607"),
        format!("{named}|late 7")
    );
    assert_eq!(name("30 1 * * *", &format!("{call}|at 1806276600")), named);
    assert_eq!(
        name("30 1 * * *", &format!("{call}|at 1806193800")),
        "id 2027-03-28T00:30Z|remember 169200|due 1806363000|tick 1806193800|next 1806276600"
    );
    let long = format!("{} * * * *", "é".repeat(245));
    for (schedule, rest, wrong) in [
        ("daily", call, "schedule"),
        ("0 0 30 2 *", call, "schedule"),
        (&long, call, "schedule"),
        ("@daily", "tz UTC|now 253402300799", "schedule"),
        ("@daily", "tz Mars/Olympus|now 0", "tz"),
        ("@daily", "tz Europe/../UTC|now 0", "tz"),
        ("@daily", "tz localtime|now 0", "tz"),
        ("@daily", "tz|now 0", "tz"),
        ("@daily", "tz UTC", "now"),
    ] {
        let refusal = name(schedule, rest);
        let expected = format!("cause bad_attribute|message {wrong}: ");
        assert!(refusal.starts_with(&expected), "{rest}: {refusal}");
    }
}

#[test]
fn slow_schedules_meet_their_limit_and_a_renewal_overtakes_them() {
    let server = Server::single(&[]);
    let mut session = Session::connect(&server.address);
    let token = session.hold(Claiming::new("held", 1));
    session.send(naming("0 0 30 2 *", "tz UTC|now 1806276590").repeat(1_200));
    session.send(renew("held", 1, token));
    let replies = std::iter::repeat_with(|| ask(&mut session, Vec::new()).0);
    let before = Vec::from_iter(replies.take_while(|reply| reply.op != 'k'));
    assert!(before.iter().any(|reply| reply.fields[1] == 1), "no limit");
    // More namings still wait than the release lane has places.
    assert!(1_200 - before.len() > 512, "{}", before.len());
}

#[test]
fn the_schedules_of_a_closed_session_are_not_evaluated() {
    let server = Server::single(&[]);
    let call = "tz UTC|now 1806276590";
    let mut flood = Session::connect(&server.address);
    flood.send(naming("0 0 30 2 *", call).repeat(1_200));
    // The first refusal for the limit shows that the queue is full.
    while ask(&mut flood, Vec::new()).0.fields[1] != 1 {}
    drop(flood);
    eventually("the session is closed", SETTLE, || {
        (Page::of(&server.admin).get("ticketing_connections") == 0.0).then_some(())
    });

    // Only an empty queue has room for all of these.
    let mut session = Session::connect(&server.address);
    session.send(naming("@daily", call).repeat(1_024));
    for _ in 0..1_024 {
        let (reply, named) = ask(&mut session, Vec::new());
        assert!(named.starts_with("id "), "{:?}", reply.fields);
    }
}

#[test]
fn a_clock_that_is_behind_is_refused_only_if_it_precedes_the_newest_tick() {
    let mut cluster = Cluster::start_with(1, &[]);
    let mut session = Session::over(cluster.leader_session());
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    // How many seconds the tick and the caller's clock are behind the leader's, and the outcome.
    for (claim, (job, tick, clock, outcome)) in (1..).zip([
        ("job", 600, 0, Some("ok")),
        ("job", 1200, 1200, None),
        ("job", 1200, 0, Some("ok")),
        ("job", 300, 300, Some("ok")),
        // The leader is 200 s fast, and queued tasks arrive out of order.
        ("queue", 230, 200, Some("ok")),
        ("queue", 350, 200, Some("ok")),
        ("queue", 290, 200, Some("ok")),
        // No run of this job has succeeded.
        ("mail", 30, 0, Some("failed")),
        ("mail", 1200, 1200, None),
    ]) {
        let token = session.hold(Claiming::new(job, claim));
        let (tick, next, clock) = (now - tick, now - tick + 60, now - clock);
        let step = |step| run_step(step, 60, &format!("{job} {tick}"), claim, token);
        let times = format!("due {next}|tick {tick}|next {next}|now {clock}");
        let (reply, attributes) = ask(&mut session, with(&times, step(2)));
        if let Some(outcome) = outcome {
            assert!(attributes.starts_with("attempt 1"), "{claim}: {attributes}");
            let finish = with(&format!("outcome {outcome}"), step(3));
            assert_eq!(ask(&mut session, finish).0.op, reply.op);
        } else {
            let refusal = "cause slow_clock|message this host's clock is 20 minutes behind";
            assert!(attributes.starts_with(refusal), "{claim}: {attributes}");
            assert_eq!(session.ask(withdraw(job, claim, token)).op, 'd');
        }
    }
}

#[test]
fn a_schedule_names_no_run_whose_longest_record_may_have_expired() {
    let mut cluster = Cluster::start_with(1, &[]);
    let mut session = Session::over(cluster.leader_session());
    let (leap_day, year) = (1_709_164_800, 366 * 86_400);
    for (times, reply) in [
        (format!("now {}", leap_day + year - 1), "id 2024-02-29"),
        (format!("now {}", leap_day + year), "over 366 days ago"),
        (
            format!("now {}|at {leap_day}", leap_day + year),
            "id 2024-02-29",
        ),
    ] {
        let request = naming("0 0 29 2 *", &format!("tz UTC|{times}"));
        let (_, attributes) = ask(&mut session, request);
        assert!(attributes.contains(reply), "{times}: {attributes}");
    }
}
