//! Works out which run a request to `/v1/once` is for, and with which options.
//!
//! A request names its run in one of three ways: by an `id` of its own, by a period (`per`), or by
//! a cron `schedule`. The result is a [`RunPlan`], from which the route builds the *begin*: the
//! request that asks the leader whether the run still has to be done.
//!
//! The run is chosen by this node's clock at the moment when the request arrives, however long the
//! request then waits. The time at which a run is scheduled is its *tick*.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use wire::{
    ATTEMPTS_MAX, Attributes, Envelope, GRACE_SECONDS_MAX, Key, Label, Reply, Request, Run, RunKey,
    RunStep, STICKY_SECONDS_MAX, StickyLease, Token, name,
};

use super::fields::{Fields, bad, draw_claim};
use super::gateway::{Failure, Gateway, OWNER};
use super::handle::RunTerms;
use super::outcomes::{problem, run_problem};
use super::problem::{Code, Problem};
use super::relay::Caller;
use crate::input::duration::has_calendar_unit;
use crate::schedule::NamedRun;

const NEEDS_REMEMBER: &str = "`id` needs `remember`, because the same id runs again once its \
                              record has expired: add how long to keep it, such as \
                              \"remember\": \"30d\"";

/// The run that a request names with `id`, `per` or `schedule`.
struct Naming {
    id: String,
    /// The default lifetime of the record.
    remember_seconds: u64,
    /// When the next run is due, in Unix seconds.
    due: Option<u64>,
    /// The run's tick and the following one, in Unix seconds. `None` for a run with an `id`.
    ticks: Option<(u64, u64)>,
    /// How many seconds after its schedule's tick the request arrived.
    late: Option<u64>,
    /// How long before its tick or period the request arrived.
    early: Duration,
}

/// A run, and the contents of its begin.
pub(super) struct RunPlan {
    /// The values from which the run's record is written.
    pub(super) terms: RunTerms,
    /// The kind of begin.
    pub(super) step: RunStep,
    /// The options that are sent with the begin.
    pub(super) attributes: Attributes,
    /// How long before its tick or period the request arrived.
    pub(super) early: Duration,
}

impl RunPlan {
    /// Validates the request's fields, and plans its run. `now` is when the request arrived.
    pub(super) async fn of(
        gateway: &Gateway,
        caller: &Caller,
        fields: &Fields,
        now: SystemTime,
    ) -> Result<Self, Problem> {
        // This call only validates. It refuses a key that looks like a script's mistake.
        fields.name("key")?;
        fields.exclude("id", &["per", "schedule", "tz", "grace"])?;
        fields.exclude("per", &["schedule", "tz"])?;
        let key = fields.required("key", str::parse::<Key>)?;
        let remember = fields.seconds("remember", 1..=u64::from(STICKY_SECONDS_MAX))?;
        let grace = fields.seconds("grace", 0..=u64::from(GRACE_SECONDS_MAX))?;
        let attempts_max = fields.number("max_attempts", 1..=u64::from(ATTEMPTS_MAX))?;
        // Without a label, use the caller's IP address, so that `ticketing jobs` can still show
        // where the job ran.
        let address = || caller.address.ip().to_canonical().to_string().parse().ok();
        let runner = fields.text("label", str::parse::<Label>)?.or_else(address);
        let naming = if fields.has("schedule") {
            by_schedule(gateway, caller, fields, key.clone(), now).await?
        } else {
            by_id_or_period(fields, remember, now)?
        };
        // `details` asks for the attributes of the reply, such as a record's outcome.
        let mut attributes = Attributes::default().with(name::DETAILS, "");
        for (name, value) in [
            (name::DUE, naming.due),
            (name::TICK, naming.ticks.map(|(tick, _)| tick)),
            (name::NEXT, naming.ticks.map(|(_, next)| next)),
            (name::LATE, naming.late),
            (name::GRACE, grace),
            (name::MAX_ATTEMPTS, attempts_max),
        ] {
            if let Some(value) = value {
                attributes = attributes.with(name, value);
            }
        }
        let remember = remember.unwrap_or(naming.remember_seconds);
        Ok(Self {
            terms: RunTerms {
                key: RunKey::new(key, &naming.id).map_err(bad)?,
                remember: StickyLease::from_seconds(remember).map_err(bad)?,
                runner: runner.unwrap_or_default(),
            },
            // With `max_attempts`, the begin itself writes the record. So an attempt is counted
            // even if its caller dies before the finish.
            step: attempts_max.map_or(RunStep::Begin, |_| RunStep::BeginAtMostOnce),
            attributes,
            early: naming.early,
        })
    }
}

/// Names the run of a request that has an `id` or a `per`. This needs no request to the leader.
fn by_id_or_period(
    fields: &Fields,
    remember: Option<u64>,
    now: SystemTime,
) -> Result<Naming, Problem> {
    if fields.text("per", |text| Ok::<_, &str>(has_calendar_unit(text))) == Ok(Some(true)) {
        return Err(bad(
            "months and years vary in length: use `schedule` instead of `per`",
        ));
    }
    let id = fields.name("id")?;
    // The period is limited to the longest lifetime of a record. With a longer one, the record
    // would expire during the period, and the job would run again.
    let period = fields.seconds("per", 1..=u64::from(STICKY_SECONDS_MAX))?;
    let run = match (id, period) {
        (Some(id), _) => {
            let remember = remember.ok_or_else(|| bad(NEEDS_REMEMBER))?;
            NamedRun::of_id(id, Duration::from_secs(remember))
        }
        (_, Some(seconds)) => NamedRun::of_period(Duration::from_secs(seconds), now),
        _ => return Err(bad("one of `id`, `per` and `schedule` is required")),
    };
    Ok(Naming {
        id: run.id,
        remember_seconds: run.remember.as_secs(),
        due: run.due,
        ticks: run.ticks,
        // Neither kind of run can be late. A run may start at any time in its period, and a run
        // with an `id` has no tick.
        late: None,
        early: run.early,
    })
}

/// Asks the leader which run of the request's `schedule` is current. Evaluating a schedule can be
/// slow, and the leader already has a separate thread and a bounded queue for that.
async fn by_schedule(
    gateway: &Gateway,
    caller: &Caller,
    fields: &Fields,
    key: Key,
    now: SystemTime,
) -> Result<Naming, Problem> {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut attributes = Attributes::default().with(name::NOW, now.as_secs());
    for name in [name::SCHEDULE, name::TZ] {
        // Both fields are required. Copy each into the attribute of the same name.
        fields.required(name, |text| attributes.push(name, text.trim()))?;
    }
    // The protocol has no request of its own for this question. A begin with the attribute
    // `schedule` asks it, and starts nothing. So the token, the id and the lifetime below are
    // placeholders.
    let request = Request::Run(Box::new(Run {
        step: RunStep::Begin,
        remember: StickyLease::from_seconds(1).expect("it is within the bounds"),
        owner: OWNER,
        token: Token::new(0),
        claim: draw_claim()?,
        key: RunKey::new(key, "-").map_err(bad)?,
        label: Label::default(),
    }));
    let request = Envelope::new(request, attributes);
    let (outcome, named) = gateway.call_with(caller, request, fields.wait()?).await;
    match (outcome, named.parse(name::ID), named.parse(name::REMEMBER)) {
        (Ok(Reply::Run { .. }), Some(id), Some(remember_seconds)) => {
            // `not_before` is present only if the request came before its tick. Otherwise `start`
            // is 0, and `early` becomes zero.
            let start = Duration::from_secs(named.parse(name::NOT_BEFORE).unwrap_or(0));
            Ok(Naming {
                id,
                remember_seconds,
                due: named.parse(name::DUE),
                ticks: named.parse(name::TICK).zip(named.parse(name::NEXT)),
                late: named.parse(name::LATE),
                early: start.saturating_sub(now),
            })
        }
        // There was no reply. This request changes nothing even if it reached the leader, so do not
        // report an unknown outcome. If there is a leader, it was probably too busy, and `Limit`
        // tells the caller to retry after a pause.
        (Err(Failure::Unknown), ..) if gateway.has_leader() && !gateway.is_stopping() => {
            Err(Code::Limit.because("the leader has not evaluated the schedule in time"))
        }
        // There is no leader or this node is stopping, so tell the caller to try another node.
        (Err(Failure::Unknown), ..) => Err(problem(Err(Failure::NoLeader))),
        (other, ..) => Err(run_problem((other, named))),
    }
}
