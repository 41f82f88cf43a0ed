//! The names of attributes. `docs/reference/PROTOCOL.md` has their values.

/// On any request: asks for the attributes of the reply, as every other attribute does too.
pub const DETAILS: &str = "details";
/// On an acquire: queues it ahead of ordinary waiters.
pub const URGENT: &str = "urgent";
/// On an acquire: its caller will retry without a deadline. Only listings of waiters use it.
pub const FOREVER: &str = "forever";
/// On a grant: the lowest number that no other holder of the key had.
pub const SLOT: &str = "slot";
/// On a `u`: the cron schedule whose current run the server is to name.
pub const SCHEDULE: &str = "schedule";
/// With a schedule: its time zone.
pub const TZ: &str = "tz";
/// With a schedule or a tick: the caller's clock, in seconds from 1970.
pub const NOW: &str = "now";
/// With a schedule: the time for which a queued task was scheduled, in seconds from 1970.
pub const AT: &str = "at";
/// On the reply to a schedule: the id of the run.
pub const ID: &str = "id";
/// On the reply to a schedule: the default lifetime of the record, in seconds.
pub const REMEMBER: &str = "remember";
/// On the reply to a schedule, if the call is early: the run's tick, in seconds from 1970.
pub const NOT_BEFORE: &str = "not_before";
/// On a begin, and the reply to a schedule: when the next run is due, in seconds from 1970.
pub const DUE: &str = "due";
/// On a begin, and the reply to a schedule: the time that the run stands for, in seconds from 1970.
pub const TICK: &str = "tick";
/// With a tick: that of the following run.
pub const NEXT: &str = "next";
/// With the tick of a schedule: the seconds by which the call came after it.
pub const LATE: &str = "late";
/// On step 1 of a run: the caller will not work, and only asks whether the run has a record.
pub const PEEK: &str = "peek";
/// On a begin: by how many seconds the next run may be late.
pub const GRACE: &str = "grace";
/// On a begin that writes the record: how often the run may be started.
pub const MAX_ATTEMPTS: &str = "max_attempts";
/// On a finish, and on a reply with a record: a [`RunOutcome`](super::RunOutcome).
pub const OUTCOME: &str = "outcome";
/// On the finish of a failed run: leaves the run to the next caller.
pub const RETRY: &str = "retry";
/// On the finish of a failed run: why it has failed, in a few words.
pub const REASON: &str = "reason";
/// On the reply to a begin: why the call is probably not what its owner meant, for people.
pub const WARNING: &str = "warning";
/// On the reply to a begin: the number of this attempt, from 1.
pub const ATTEMPT: &str = "attempt";
/// On the reply to a begin: the id of the job's last successful run.
pub const LAST_SUCCESS: &str = "last_success";
/// On a refusal: a cause that has no number.
pub const CAUSE: &str = "cause";
/// With a cause: its explanation, for people.
pub const MESSAGE: &str = "message";

/// A value of [`CAUSE`]: the server does not know an attribute.
pub const UNKNOWN_ATTRIBUTE: &str = "unknown_attribute";
/// A value of [`CAUSE`]: an attribute is invalid, or does not go with its request.
pub const BAD_ATTRIBUTE: &str = "bad_attribute";
/// A value of [`CAUSE`]: a caller whose clock is behind would repeat a forgotten run.
pub const SLOW_CLOCK: &str = "slow_clock";
/// A value of [`CAUSE`]: a server in single mode would forget this run or sticky lock.
pub const VOLATILE: &str = "volatile";
