//! Snapshots of the lock table, in each format version: what can be read is a table that can go on.
#![no_main]

use std::sync::Arc;

use engine::lock_table::{Batch, Command, Lock, LockTable, RunCommand, StickCommand};
use libfuzzer_sys::fuzz_target;
use support::format_version::{VERSION_MAX, VERSION_MIN};
use wire::{Label, Lease, RunStep, StickyLease};

fuzz_target!(|input: &[u8]| {
    for version in VERSION_MIN..=VERSION_MAX {
        check(version, input);
    }
});

fn check(version: u8, body: &[u8]) {
    // A wrong checksum would end it all too soon.
    let mut bytes = [&[version], body].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    let Ok(mut table) = LockTable::decode(&bytes) else {
        return;
    };
    assert_eq!(table.image().encode(version), bytes);
    let held = table.held();
    assert_eq!(table.active_keys(), held.len());
    let lease = Lease::from_seconds(250).expect("the longest");
    let release = held.first().map(|lock| Command::Release {
        key: lock.key.clone(),
        token: lock.grant.token,
        next: Some(lease),
    });
    let acquire = Command::Acquire {
        key: "another".parse().expect("a key"),
        lease,
    };
    let claimed = held.iter().rev().zip(0..);
    let claimed = claimed.filter_map(|(lock, turn)| under_its_claim(lock, lease, turn));
    let sticky = held.iter().zip(body.len()..);
    let sticky = sticky.filter_map(|(lock, turn)| of_level_3(lock, turn));
    // First while every grant is current, then when the first has expired.
    let stamps = [table.now(), table.next_deadline().unwrap_or_default()];
    let commands = [
        sticky.chain(claimed).collect(),
        release.into_iter().chain([acquire]).collect(),
    ];
    for ((stamp, commands), sequence) in stamps.into_iter().zip(commands).zip(1..) {
        table.apply(&Batch {
            origin: 1,
            sequence,
            stamp,
            commands,
        });
        let after = table.image().encode(VERSION_MAX);
        let copy = LockTable::decode(&after).expect("a table reads its own snapshot");
        assert_eq!(copy.summary(), table.summary());
        assert_eq!(copy.held(), table.held());
    }
}

/// Returns a renewal, a higher attempt or a withdrawal in turn, if the grant has a claim.
fn under_its_claim(lock: &Lock, lease: Lease, turn: u32) -> Option<Command> {
    let mut applicant = Arc::clone(&lock.applicant);
    let (key, token, claim) = (lock.key.clone(), lock.grant.token, applicant.claim?);
    let hold_seconds_max = Some(100);
    Some(match turn % 3 {
        0 => Command::Renew {
            key,
            token,
            claim,
            lease,
            hold_seconds_max,
        },
        1 => {
            Arc::make_mut(&mut applicant).attempt = applicant.attempt.wrapping_add(1);
            Command::AcquireAs {
                key,
                lease,
                applicant,
                hold_seconds_max,
            }
        }
        _ => Command::Withdraw {
            key,
            token: None,
            claim,
        },
    })
}

/// Returns an extension or a release of a sticky grant. For a grant with a claim, returns in turn a
/// conversion, a step of a run, or nothing.
fn of_level_3(lock: &Lock, turn: usize) -> Option<Command> {
    let (key, token) = (lock.key.clone(), lock.grant.token);
    let identity = lock.applicant.identity().to_owned();
    let stick = |holder, lease, short| {
        Command::Stick(Box::new(StickCommand {
            key: key.clone(),
            holder,
            identity: identity.clone(),
            lease,
            short,
            label: None,
            hold_seconds_max: None,
        }))
    };
    if let Some(sticky) = lock.sticky() {
        let holder = sticky.holder.clone();
        return Some(match turn % 2 {
            0 => stick(holder, None, None),
            _ => Command::Unstick {
                key,
                token: None,
                holder: Box::new((holder, identity)),
            },
        });
    }
    let claim = lock.applicant.claim?;
    let step = match turn % 8 {
        0 => {
            let holder = "host".parse().expect("a name");
            return Some(stick(
                holder,
                Some(StickyLease::FOREVER),
                Some((token, claim)),
            ));
        }
        1 => RunStep::Begin,
        2 => RunStep::BeginAtMostOnce,
        3 => RunStep::Finish,
        _ => return None,
    };
    Some(Command::Run(Box::new(RunCommand {
        step,
        record: format!("{key}@1").parse().ok()?,
        job: key,
        token,
        claim,
        identity,
        remember: StickyLease::from_seconds(300).expect("a lease"),
        label: Label::default(),
        hold_seconds_max: Some(100),
    })))
}
