//! Lists the replies to the frames of levels 2 to 4, as facts of the [`surface`](super::surface).

use super::surface::Facts;
use crate::harness::claims::{
    Claiming, Session, begin_run, convert, release_by_name, renew, renew_by_name, run_step, watch,
    with, withdraw,
};
use crate::harness::{acquire, release};

const NAMING: &str = "schedule 30 1 * * *|tz Europe/Berlin|now 1806276590";

/// Plays to a new server that allows one waiter for a key.
pub(super) fn probe(address: &str, facts: &mut Facts) {
    let job = |number| Claiming::new("job", number);
    let waiting = |number| Claiming {
        wait: 255,
        ..job(number)
    };
    let second = |claiming| Claiming {
        attempt: 2,
        ..claiming
    };
    let permit = |number| Claiming {
        limit: 2,
        ..Claiming::new("pool", number)
    };
    // A name, a request, and the number of replies that it causes.
    let steps = [
        ("acquire", job(1).bytes(), 1),
        ("repeated attempt", job(1).bytes(), 1),
        ("higher attempt", second(job(1)).bytes(), 1),
        ("held key", job(2).bytes(), 1),
        ("held key at level 1", acquire("job", 0, 1, 2), 1),
        ("renewal", renew("job", 1, 2), 1),
        ("renewal of a replaced grant", renew("job", 1, 1), 1),
        ("renewal with another claim", renew("job", 2, 2), 1),
        ("waiter", waiting(3).bytes(), 0),
        ("full queue", waiting(4).bytes(), 1),
        ("higher attempt of a waiter", second(waiting(3)).bytes(), 1),
        ("withdrawal of a waiter", withdraw("job", 3, 0), 2),
        ("withdrawal of another token", withdraw("job", 1, 1), 1),
        ("withdrawal of a grant", withdraw("job", 1, 2), 1),
        ("watch of a free key", watch("job", 5, 0, 0), 1),
        ("reader", Claiming::reader("job", 6, "a b").bytes(), 1),
        ("second reader", Claiming::reader("job", 7, "").bytes(), 1),
        ("watch of two readers", watch("job", 8, 30, 0), 3),
        ("release of a reader", release("job", 3), 1),
        ("withdrawal without a token", withdraw("job", 7, 0), 1),
        ("permit", permit(9).bytes(), 1),
        ("second permit", permit(10).bytes(), 1),
        ("third permit", permit(11).bytes(), 1),
        ("renewal of no name", renew_by_name("pool", "me"), 1),
        ("conversion", convert("pool", "me", 9, 5), 1),
        ("repeated conversion", convert("pool", "me", 9, 5), 1),
        (
            "conversion of an ended grant",
            convert("job", "me", 1, 1),
            1,
        ),
        ("renewal by name", renew_by_name("pool", "me"), 1),
        ("release by name", release_by_name("pool", "me"), 1),
        ("repeated release by name", release_by_name("pool", "me"), 1),
        ("begin of a run", begin_run("pool", 10, 6), 1),
        ("begin without the grant", begin_run("pool", 9, 5), 1),
        ("slot", with("details", permit(12).bytes()), 1),
        ("urgency", with("urgent", job(13).bytes()), 1),
        (
            "attempt",
            with("max_attempts 2", run_step(2, 250, "job 1 me", 13, 8)),
            1,
        ),
        ("naming", with(NAMING, begin_run("job", 14, 0)), 1),
    ];
    let mut session = Session::connect(address);
    for (name, request, replies) in steps {
        session.send(request);
        (0..replies).for_each(|_| add_reply(name, &mut session, facts));
    }
    let long = "l".repeat(129);
    for (name, malformed) in [
        ("limit 0", Claiming { limit: 0, ..job(1) }),
        ("claim of zeros", job(0)),
        (
            "long label",
            Claiming {
                label: &long,
                ..job(1)
            },
        ),
    ] {
        let mut session = Session::connect(address);
        session.send(malformed.bytes());
        add_reply(name, &mut session, facts);
    }
}

fn add_reply(name: &str, session: &mut Session, facts: &mut Facts) {
    let mut reply = session.reply();
    while reply.op == '+' {
        facts.insert(format!("frames, {name}: attribute {}", reply.body));
        reply = session.reply();
    }
    // The time waited differs between runs, and a version is opaque.
    match reply.op {
        'g' => reply.fields[2] = 0,
        'h' => reply.fields[1] = 0,
        _ => {}
    }
    facts.insert(format!(
        "frames, {name}: {} {:?} {:?}",
        reply.op, reply.fields, reply.body
    ));
}
