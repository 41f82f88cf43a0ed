//! Checks the attributes of a request, and turns them into plain fields. *Attributes* are optional
//! named values that a client sends with a request, such as `urgent` or `due`.
//!
//! A client must not rely on an attribute that has no effect. So the parser for each kind of
//! request removes the attributes that it uses from a list, and the request is refused if any is
//! left over.
//!
//! Most attributes belong to the steps of a run. The messages for clients refer to steps by their
//! numbers in the protocol:
//!
//! 1. `Begin` starts a run.
//! 2. `BeginAtMostOnce` starts a run, and writes its record in advance.
//! 3. `Finish` ends a run.
//!
//! Three attributes, the *extras*, need format version 5 of the log:
//!
//! - the *tick*, which is the time for which the run was scheduled;
//! - the *peek*, a flag with which a begin only asks whether the run has a record;
//! - the *reason* for a failure.
//!
//! A finish is checked more leniently than other requests, because refusing it would make the run
//! repeat. After a success, `reason` and `retry` are ignored. A reason is cleaned up instead of
//! validated, and is dropped if the log cannot store it yet.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use wire::name::{
    AT, BAD_ATTRIBUTE, CAUSE, DETAILS, DUE, FOREVER, GRACE, LATE, MAX_ATTEMPTS, MESSAGE, NEXT, NOW,
    OUTCOME, PEEK, REASON, RETRY, SCHEDULE, TICK, TZ, UNKNOWN_ATTRIBUTE, URGENT, VOLATILE,
};
use wire::{
    ATTEMPTS_MAX, Attributes, Cause, Envelope, GRACE_SECONDS_MAX, Key, Owner, REASON_BYTES_MAX,
    Reply, Request, RunOutcome, RunStep, StickForm, TIME_MAX,
};

use crate::lock_table::{RunExtras, Tick, WallTime};

/// The maximum length of a refusal's message, which may quote the client's text.
const MESSAGE_BYTES_MAX: usize = 400;

const NOT_SWITCHED: &str = "this run needs format version 5, and the cluster cannot switch to it \
    while a member is down or runs an older release. `ticketing status` names that member: start, \
    upgrade or remove it";

const NOT_DURABLE: &str = "a server in single mode refuses runs and sticky locks, because a \
    restart would forget them. Start it as a cluster of one node: `ticketing init HOST` sets one \
    up, and `ticketing dev --nodes 1` runs one for a trial. In tests, set \
    ALLOW_VOLATILE_STATE=true on the server";

/// The flags of a request. All are false if it has no attribute.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flags {
    /// The request had attributes, so the client can read them in the reply.
    pub(super) wants_details: bool,
    /// The acquire asks to go ahead of ordinary waiters.
    pub(super) is_urgent: bool,
    /// The client will retry whenever its wait expires. This is only shown to operators.
    pub(super) is_endless: bool,
}

/// The attributes of a request.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) flags: Flags,
    /// When the job's next run should begin, in seconds since 1970.
    pub(super) due: Option<u64>,
    /// The seconds by which that run may be late before the job is overdue.
    pub(super) grace: Option<u32>,
    /// The number of attempts that the caller allows for this run.
    pub(super) max_attempts: Option<u16>,
    /// For a finish: whether the run has succeeded or failed.
    pub(super) outcome: Option<RunOutcome>,
    /// For a failed finish: true if the next caller should try the run again.
    pub(super) retry: bool,
    pub(super) extras: RunExtras,
    /// The caller's clock, in seconds since 1970. It is sent only with a tick.
    pub(super) now: Option<u64>,
    /// The seconds from the tick to the call. It is sent only with a tick.
    pub(super) late: Option<u64>,
    /// `Some` if the request only asks which run a schedule and a time stand for.
    pub(super) scheduled: Option<Box<ScheduledCall>>,
}

/// The input for computing the id of a run from its schedule. The strings are not validated yet,
/// and times are seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledCall {
    /// The cron schedule.
    pub schedule: String,
    /// Its time zone.
    pub tz: String,
    /// The caller's clock.
    pub now: u64,
    /// The time for which the caller's task was scheduled, if it has waited in a task queue. It
    /// then decides the run, instead of `now`.
    pub at: Option<u64>,
}

/// The `cause` and `message` with which a request is refused for its attributes.
#[derive(Debug)]
pub struct AttributeRefusal(Attributes);

impl AttributeRefusal {
    /// Refuses the attribute `name` as invalid.
    pub fn bad(name: &str, problem: impl Display) -> Self {
        Self::new(BAD_ATTRIBUTE, &format!("{name}: {problem}"))
    }

    pub(super) fn new(cause: &str, message: &str) -> Self {
        // Clients print the message, and it may quote their own text. So remove control characters,
        // and bound its length.
        let message = message.replace(char::is_control, " ");
        let message = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        let attributes = Attributes::default().with(CAUSE, cause);
        Self(attributes.with(MESSAGE, message))
    }

    /// Refuses an attribute that its request does not use. For a known attribute, the message says
    /// what it must be sent with.
    fn left_over(name: &str) -> Self {
        let place = match name {
            URGENT | FOREVER => "an acquire",
            DUE => "the begin of a run, and not with a schedule",
            GRACE => "due",
            MAX_ATTEMPTS => "step 2 of a run",
            OUTCOME | REASON => "the finish of a run",
            RETRY => "the outcome failed",
            TICK => "due",
            NEXT | LATE => "tick",
            PEEK => "step 1 of a run, without due",
            NOW => "a schedule or tick",
            SCHEDULE => "step 1 of a run",
            TZ | AT => "a schedule",
            _ => {
                let message = format!("{name}: this server has no such attribute");
                return Self::new(UNKNOWN_ATTRIBUTE, &message);
            }
        };
        Self::bad(name, format_args!("it goes only with {place}"))
    }

    /// Returns the refusal as a reply. On the wire its cause is always `Forbidden`, which every
    /// client knows. The precise cause is in the attributes.
    pub(super) fn reply(self, owner: Owner, key: &Key) -> Envelope<Reply> {
        let (cause, key) = (Cause::Forbidden, key.clone());
        Envelope::new(Reply::Refused { owner, cause, key }, self.0)
    }

    /// Returns the refusal as the reply to `request`.
    pub(super) fn reply_to(mut self, request: &Envelope<Request>) -> Envelope<Reply> {
        // A client that sends no attributes may be unable to read any.
        if request.attributes.is_empty() {
            self.0 = Attributes::default();
        }
        match &request.message {
            Request::Claim(it) => self.reply(it.owner, &it.key),
            Request::Named(it) => self.reply(it.acquire.owner, &it.acquire.key),
            Request::Renew(it) => self.reply(it.owner, &it.key),
            Request::Withdraw(it) => self.reply(it.owner, &it.key),
            Request::Watch(it) => self.reply(it.owner, &it.key),
            Request::Stick(it) => self.reply(it.owner, &it.key),
            Request::Unstick(it) => self.reply(it.owner, &it.key),
            Request::Run(it) => self.reply(it.owner, it.key.job()),
            Request::Acquire(_) | Request::Release(_) | Request::Hello | Request::Ping => {
                unreachable!("the decoder refuses attributes before these")
            }
        }
    }
}

/// Refuses a request that would begin a run or a sticky lock, on a server that cannot store them.
/// After a restart, the run would be repeated and the lock would be gone.
///
/// A renewal, a look-up or a release by name creates nothing, so it gets its usual reply: the name
/// does not hold the key.
pub(super) fn check_volatile(request: &Request) -> Result<(), AttributeRefusal> {
    let creates_state = match request {
        Request::Named(_) | Request::Run(_) => true,
        Request::Stick(stick) => matches!(
            StickForm::of(stick.short),
            StickForm::Acquire(_) | StickForm::Convert(..)
        ),
        _ => false,
    };
    match creates_state {
        true => Err(AttributeRefusal::new(VOLATILE, NOT_DURABLE)),
        false => Ok(()),
    }
}

impl Options {
    /// Parses the attributes of `request`. `takes_extras` is false before the switch to format
    /// version 5, and a tick or a peek is then refused.
    pub(super) fn of(
        request: &Envelope<Request>,
        takes_extras: bool,
    ) -> Result<Self, AttributeRefusal> {
        let mut options = Self::default();
        if !request.attributes.is_empty() {
            options.read(request)?;
        }
        if !takes_extras {
            // A reason is dropped silently, because refusing a finish would make the run repeat. A
            // tick or a peek is refused as unknown, as an older server would refuse it.
            options.extras.reason = None;
            if options.extras != *RunExtras::NONE {
                return Err(AttributeRefusal::new(UNKNOWN_ATTRIBUTE, NOT_SWITCHED));
            }
        }
        Ok(options)
    }

    fn read(&mut self, request: &Envelope<Request>) -> Result<(), AttributeRefusal> {
        let mut unread = Unread(request.attributes.iter().collect());
        // `details` only asks for attributes in the reply. Any other attribute implies that too, so
        // the flag is just checked and removed from the list.
        unread.flag(DETAILS)?;
        self.flags.wants_details = true;
        match &request.message {
            Request::Claim(_) | Request::Named(_) => {
                self.flags.is_urgent = unread.flag(URGENT)?;
                self.flags.is_endless = unread.flag(FOREVER)?;
            }
            Request::Run(run) => self.read_step(run.step, &mut unread)?,
            _ => {}
        }
        let left_over = unread.0.first();
        left_over.map_or(Ok(()), |(name, _)| Err(AttributeRefusal::left_over(name)))
    }

    /// Reads the attributes of a finish, of a request for a run's id, or of a real begin.
    fn read_step(&mut self, step: RunStep, unread: &mut Unread) -> Result<(), AttributeRefusal> {
        if step == RunStep::Finish {
            self.outcome = match unread.text(OUTCOME).map(RunOutcome::from_name) {
                None => None,
                Some(end @ Some(RunOutcome::Ok | RunOutcome::Failed)) => end,
                Some(_) => return Err(AttributeRefusal::bad(OUTCOME, "expected ok or failed")),
            };
            let reason = unread.text(REASON).and_then(clean_reason);
            match self.outcome {
                // Remove `retry` from the list without using it, so that it causes no refusal.
                Some(RunOutcome::Ok) => _ = unread.text(RETRY),
                Some(_) => (self.retry, self.extras.reason) = (unread.flag(RETRY)?, reason),
                // The client has sent no outcome, so the table will read it from the finish's
                // label, such as `web:1 exit 3`. If that shows a success, the reason is unused.
                None => self.extras.reason = reason,
            }
        } else if step == RunStep::Begin
            && let Some(schedule) = unread.text(SCHEDULE)
        {
            let missing = |name| move || AttributeRefusal::bad(name, "a schedule needs it");
            self.scheduled = Some(Box::new(ScheduledCall {
                schedule: schedule.to_owned(),
                tz: unread.text(TZ).ok_or_else(missing(TZ))?.to_owned(),
                now: unread.number(NOW, 0..=TIME_MAX)?.ok_or_else(missing(NOW))?,
                at: unread.number(AT, 0..=TIME_MAX)?,
            }));
        } else {
            // A real begin. An attribute that is not read on its branch stays in `unread`, and the
            // request is then refused.
            self.due = unread.number(DUE, 0..=TIME_MAX)?;
            if self.due.is_some() {
                self.grace = unread.number(GRACE, 0..=GRACE_SECONDS_MAX)?;
                self.read_tick(unread)?;
            } else if step == RunStep::Begin {
                self.extras.is_peek = unread.flag(PEEK)?;
            }
            if step == RunStep::BeginAtMostOnce {
                self.max_attempts = unread.number(MAX_ATTEMPTS, 1..=ATTEMPTS_MAX)?;
            }
        }
        Ok(())
    }

    /// Reads `tick`, if it was sent, and the attributes that go only with it.
    fn read_tick(&mut self, unread: &mut Unread) -> Result<(), AttributeRefusal> {
        let Some(at) = unread.number(TICK, 0..=TIME_MAX)? else {
            return Ok(());
        };
        let next = unread.number(NEXT, at..=TIME_MAX)?;
        let next = next.ok_or_else(|| AttributeRefusal::bad(NEXT, "a tick needs it"))?;
        let (at, next) = (WallTime(at), WallTime(next));
        self.extras.tick = Some(Tick { at, next });
        self.now = unread.number(NOW, 0..=TIME_MAX)?;
        self.late = unread.number(LATE, 0..=TIME_MAX)?;
        Ok(())
    }
}

/// Turns `text` into the reason of a failed run, which web pages, logs and terminals show: one
/// short line of printable ASCII. Returns `None` if it is blank.
pub fn clean_reason(text: &str) -> Option<String> {
    const CUT: &str = "...";
    let words = text.split(|it: char| it.is_whitespace() || it.is_control());
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    let mut line = line.replace(|it: char| !it.is_ascii(), "?");
    if line.len() > REASON_BYTES_MAX {
        line.replace_range(REASON_BYTES_MAX - CUT.len().., CUT);
    }
    (!line.is_empty()).then_some(line)
}

/// The names and values of the attributes that have not been used yet. Each method removes the
/// attribute that it reads.
struct Unread<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Unread<'a> {
    fn text(&mut self, name: &str) -> Option<&'a str> {
        let index = self.0.iter().position(|(other, _)| *other == name)?;
        Some(self.0.remove(index).1)
    }

    fn flag(&mut self, name: &str) -> Result<bool, AttributeRefusal> {
        match self.text(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(_) => Err(AttributeRefusal::bad(name, "a flag has no value")),
        }
    }

    fn number<T: FromStr + Ord + Display>(
        &mut self,
        name: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, AttributeRefusal> {
        match self.text(name).map(str::parse) {
            None => Ok(None),
            Some(Ok(number)) if range.contains(&number) => Ok(Some(number)),
            Some(_) => {
                let (min, max) = range.into_inner();
                let problem = format!("expected a number from {min} to {max}");
                Err(AttributeRefusal::bad(name, problem))
            }
        }
    }
}
