//! Simulated callers that acquire and release one key by name, as docs/reference/PROTOCOL.md
//! prescribes.
//!
//! Each caller has its own name, changes its limit from call to call, and may give up on a frame
//! that still arrives later. The check uses only what the callers were promised. So it finds two
//! conflicting holders even when the log and each single reply are correct.

use wire::{Cause, Reply};

use super::plan::{MILLISECOND, SECOND};

/// The callers' key, which no other request uses.
pub(super) const KEY: &str = "named";

pub(super) const NAMES: usize = 3;

/// A duty of clients that the callers deliberately neglect, to show that the simulation detects the
/// damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    AcquiresByRenewal,
    ReleasesWithoutToken,
    AcquiresAfterUnansweredRelease,
}

/// An acquire or a release by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Call {
    /// The limit of an acquire; `None` for a release.
    pub(super) limit: Option<usize>,
    pub(super) seconds: u64,
    /// The number of frames before the one that stalls in the network.
    pub(super) stalls_after: usize,
    /// The caller sends that frame again, instead of giving up.
    pub(super) resends: bool,
}

#[derive(Clone, Debug, Default)]
struct Caller {
    /// The call that has no result yet.
    call: Option<Call>,
    /// The time and the term at which that call began.
    began: u64,
    began_in: u64,
    frames: usize,
    /// The frame to send next, as a command of a script.
    next: Option<String>,
    /// The owner and the command of the frame whose reply it waits for.
    awaited: Option<(u64, String)>,
    /// The limit that it was promised, and until when.
    holds: Option<(usize, u64)>,
    /// The term of its last answered release, unless it has sent a convert since.
    released_in: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Callers {
    pub(super) flaw: Option<Flaw>,
    /// The frames that are stalled in the network.
    pub(super) stalled: Vec<String>,
    callers: [Caller; NAMES],
}

impl Callers {
    /// Begins a call, and gives up on the name's previous one.
    pub(super) fn call(&mut self, name: usize, mut call: Call, now: u64, term: u64) {
        let caller = &mut self.callers[name];
        let is_releasing = caller.call.is_some_and(|call| call.limit.is_none());
        if is_releasing && self.flaw != Some(Flaw::AcquiresAfterUnansweredRelease) {
            call.limit = None;
        }
        *caller = Caller {
            call: Some(call),
            began: now,
            began_in: term,
            next: Some(first_frame(call, self.flaw)),
            holds: call.limit.and(caller.holds),
            released_in: caller.released_in,
            ..Caller::default()
        };
    }

    /// Returns a frame that is ready under this owner, and false with it if its only copy stalls.
    pub(super) fn next_frame(&mut self, owner: u64) -> Option<(String, bool)> {
        self.callers.iter_mut().zip(0..).find_map(|(caller, name)| {
            let frame = format!("{} holder=h{name}", caller.next.take()?);
            let frame = frame.replace("$owner", &owner.to_string());
            let stalled = caller
                .call
                .filter(|call| call.stalls_after == caller.frames);
            caller.frames += 1;
            self.stalled.extend(stalled.map(|_| frame.clone()));
            caller.awaited = Some((owner, frame.clone()));
            Some((frame, stalled.is_none_or(|call| call.resends)))
        })
    }

    /// Continues the call that waits for this reply to a frame that was `sent` at that time.
    pub(super) fn receive(&mut self, owner: u64, reply: &Reply, sent: u64, term: u64) {
        for caller in &mut self.callers {
            let Some((_, frame)) = caller.awaited.take_if(|(own, _)| *own == owner) else {
                continue;
            };
            let call @ Call { limit, seconds, .. } = caller.call.expect("it has sent a frame");
            let is_back = matches!(reply, Reply::Sticky { .. }) && caller.released_in == Some(term);
            assert!(!is_back, "{frame} finds a lock after its release");
            let is_first = frame.starts_with(&first_frame(call, self.flaw));
            caller.next = match (limit, reply) {
                (None, Reply::Sticky { token, .. }) => Some(format!("unstick {KEY} token={token}")),
                (None, _) => {
                    // Only the leader that has answered the look-up bars late converts.
                    caller.released_in = Some(caller.began_in).filter(|_| self.flaw.is_none());
                    None
                }
                (Some(limit), Reply::Sticky { left_ms, .. }) => {
                    let asked_for = caller.began + seconds * SECOND;
                    caller.holds = Some((limit, asked_for.max(sent + left_ms * MILLISECOND)));
                    None
                }
                (Some(_), Reply::Claimed { token, .. }) => {
                    caller.released_in = None;
                    Some(format!(
                        "stick {KEY} token={token} claim={owner} seconds={seconds}"
                    ))
                }
                (Some(limit), Reply::Refused { cause, .. }) => match (is_first, cause) {
                    (true, Cause::Ended) => Some(format!(
                        "acquire {KEY} claim=$owner limit={limit} wait=3 lease=2"
                    )),
                    (false, Cause::Ended | Cause::HeldByName) => Some(first_frame(call, self.flaw)),
                    _ => None,
                },
                (Some(_), _) => None,
            };
            caller.call.take_if(|_| caller.next.is_none());
        }
    }

    /// Checks that the callers who believe that they hold the key at `now` are within each other's
    /// limits.
    pub(super) fn check(&self, now: u64) {
        let holds = self.callers.iter().filter_map(|caller| caller.holds);
        let holds = Vec::from_iter(holds.filter(|(_, until)| now < *until));
        let fit = holds.iter().all(|(limit, _)| holds.len() <= *limit);
        assert!(fit, "too many were told that they hold the key: {holds:?}");
    }
}

fn first_frame(Call { limit, seconds, .. }: Call, flaw: Option<Flaw>) -> String {
    match (limit, flaw) {
        (Some(_), Some(Flaw::AcquiresByRenewal)) => format!("stick {KEY} seconds={seconds}"),
        (Some(limit), _) => format!("acquire_by_name {KEY} seconds={seconds} limit={limit}"),
        (None, Some(Flaw::ReleasesWithoutToken)) => format!("unstick {KEY}"),
        (None, _) => format!("look_up {KEY} seconds=1"),
    }
}
